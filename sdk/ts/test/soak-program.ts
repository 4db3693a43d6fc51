// Exercises all long-running client features. It prints its state and progress for each line on stdin, and exits when stdin closes.
// tests/soak runs it while injecting server failures.
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { createClient, FlotillaError, type Message } from "@flotilla/client";

const [url = "", jobMs = "0"] = process.argv.slice(2);
const client = createClient({ url, apiKey: process.env["FLOTILLA_API_KEY"] ?? "" });
const anything = {
  "~standard": { version: 1, vendor: "flotilla", validate: (value: unknown) => ({ value: value as { number: number } }) },
} as const;

const done = new Map<string, number>();
const stale: string[] = [];
const noteStale = (error: unknown, message?: Message): void => {
  if (message && error instanceof FlotillaError && error.reason === "RECEIPT_STALE") {
    stale.push(message.text());
  }
};
const config = await client.configs.watch("settings", anything);
const instance = await client.registry.register({ service: "programs", id: "node", address: "localhost", port: 2 });
const services = client.registry.cache();
const ending = new AbortController();
const consumed = client.queue("node").consume(
  async (message) => {
    await setTimeout(Number(jobMs)); // simulate work
    done.set(message.text(), (done.get(message.text()) ?? 0) + 1);
  },
  { signal: ending.signal, onError: noteStale },
);

for await (const _ of createInterface(process.stdin)) {
  const instances = await services.instances("programs");
  globalThis.gc?.();
  const state = {
    number: config.value.number,
    instances: instances.map(({ id }) => id).sort(),
    done: Object.fromEntries(done),
    stale,
    memory_bytes: process.memoryUsage().heapUsed,
    workers: 0,
  };
  process.stdout.write(`${JSON.stringify(state)}\n`);
}
ending.abort();
await consumed;
services.close();
await instance.release();
await config.release();
client.close();
