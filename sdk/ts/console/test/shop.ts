// Simulates a small shop in a namespace, so that every page has changing data.
import { setTimeout as sleep } from "node:timers/promises";
import { type Namespace, permanent } from "@flotilla/client";

/** stock creates the initial data. */
export async function stock(ns: Namespace): Promise<void> {
  await Promise.all(Array.from({ length: 200 }, (_, i) => ns.kv.put(`orders/${["eu", "us"][i % 2]}/${1000 + i}`, '{"state":"placed"}')));
  await ns.kv.put("flags/new-checkout", "on");
  await ns.configs.publish("limits", "orders_max: 100\n", { contentType: "yaml", comment: "first limits" });
  await ns.schedules.put("nightly", { cron: "30 2 * * *", zone: "Europe/Berlin", queue: "reports" });
  await ns.schedules.put("tick", { everyMs: 1000, queue: "webhooks" });
  for (const [i, zone] of ["a", "b", "c"].entries()) {
    await ns.registry.register({ service: "orders", address: `10.0.${i}.7`, port: 8080, zone });
  }
}

/** work generates load until the signal is aborted: the mail queue keeps up, thumbnails build a backlog, and some invoices fail. */
export async function work(ns: Namespace, signal: AbortSignal): Promise<void> {
  const every = async (ms: number, act: (round: number) => Promise<unknown>) => {
    for (let round = 1; !signal.aborted; round++) {
      await Promise.all([act(round), sleep(ms)]);
    }
  };
  const send = (queue: string, count: number) =>
    Promise.all(Array.from({ length: count }, (_, i) => ns.queue(queue).send(`{"order":${1000 + i}}`)));
  const take = async (queue: string, count: number) => {
    const messages = await ns.queue(queue).receive({ max: count, waitMs: 0 });
    await Promise.all(messages.map((message) => message.ack()));
  };
  let invoices = 0;
  const bill = async () => {
    if (++invoices % 25 === 0) {
      throw permanent(new Error("the customer has no address"));
    }
  };
  await Promise.all([
    every(200, (round) => ns.kv.put(`orders/eu/${1000 + 2 * (round % 40)}`, JSON.stringify({ state: "paid", round }))),
    every(200, (round) => ns.kv.put("orders/today", JSON.stringify({ count: round }))),
    every(500, (round) => Promise.all([ns.kv.put(`orders/us/0${round}`, ""), ns.kv.delete(`orders/us/0${round - 5}`)])),
    every(500, (round) => send("mails", Math.round(12 + 9 * Math.sin(round / 6))).then(() => take("mails", 15))),
    every(500, () => send("thumbnails", 8).then(() => take("thumbnails", 5))),
    every(500, () => send("webhooks", 2).then(() => take("webhooks", 10))),
    every(400, () => send("invoices", 1)),
    ns.queue("invoices").consume(bill, { signal }),
    every(3000, (round) => ns.configs.publish("limits", `orders_max: ${100 + round}\n`, { contentType: "yaml" })),
    ...[1, 2, 3].map(() =>
      every(0, async () => {
        await using _held = await ns.locks.acquire("reports");
        await sleep(700);
      }),
    ),
    every(0, async (round) => {
      await using _there = await ns.registry.register({ service: "orders", address: "10.0.9.7", port: 8000 + (round % 1000) });
      await sleep(1500);
    }),
  ]);
}
