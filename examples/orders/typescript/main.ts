import { createClient } from "@flotilla/client";
import { processOrders } from "./orders.ts";
import { writeReports } from "./reports.ts";

const stop = new AbortController();
process.on("SIGINT", () => stop.abort());

using client = createClient({
  url: process.env.FLOTILLA_API_URL?.split(",") ?? [],
  apiKey: process.env.FLOTILLA_API_KEY ?? "",
});

const name = `worker-${process.pid}`;
const instance = { service: "workers", id: name, address: "127.0.0.1", port: 0 };
await using _registration = await client.registry.register(instance, { ttlMs: 5000 });
console.log(`${name} is registered`);

await Promise.all([processOrders(client, stop.signal), writeReports(client, name, stop.signal)]);
