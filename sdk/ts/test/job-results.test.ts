// Tests of tracked jobs and their results. The scenarios in sdk/scenarios/jobs cover the individual calls.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { it, type TestContext } from "node:test";
import { createConnectTransport } from "@connectrpc/connect-web";
import { type ConsumeOptions, createClient, JobError, Jobs, jobKind, nodePushHandler, permanent, type Queue } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { z } from "zod";
import { client, node } from "./node.js";
import { all } from "./refused.js";
import { Relay } from "./relay.js";
import { eventually } from "./timing.js";

const hourMs = 3_600_000;
const repeat = jobKind("repeat", z.number(), z.object({ text: z.string().min(1) }));
const plain = jobKind("plain", z.number());
const jobs = new Jobs().handleJob(repeat, async ({ args }) => ({ text: "x".repeat(args) })).handleJob(plain, () => 1n);
// @ts-expect-error The result must match its schema.
new Jobs().handleJob(repeat, () => ({ text: 1 }));

async function tracked(name: string): Promise<Queue> {
  await client.queue(name).set({ jobRetentionMs: hourMs });
  return client.queue(name);
}

function consume(t: TestContext, queue: Queue, handler: Jobs["handle"], options: ConsumeOptions = {}): () => Promise<void> {
  const end = new AbortController();
  const running = queue.consume(handler, { onError: () => {}, ...options, signal: end.signal });
  const stop = () => {
    end.abort();
    return running;
  };
  t.after(stop);
  return stop;
}

it("stores a job's result only if the job kind has a result schema and the result is valid", async (t) => {
  const queue = await tracked("typed");
  consume(t, queue, jobs.handle);
  const { text } = await queue.jobResult(repeat, await queue.sendJob(repeat, 2));
  assert.equal(text satisfies string, "xx");
  await assert.rejects(queue.waitJob(await queue.sendJob(repeat, 20_000)), { reason: "JOB_DEAD", message: /16 KiB/ });
  await assert.rejects(queue.waitJob(await queue.sendJob(repeat, 0)), (error) => error instanceof JobError && error.job.attempts === 1);
  assert.equal((await queue.waitJob(await queue.sendJob(plain, 1))).result.length, 0);
  await assert.rejects(queue.waitJob(999_999n), { reason: "JOB_NOT_FOUND" });
});

it("splits large results over several requests, and lists all pages", async () => {
  const queue = await tracked("large");
  await queue.sendAll(Array(300).fill("x"));
  const messages = (await Promise.all([1, 2, 3].map(() => queue.receive({ max: 100, visibilityMs: hourMs })))).flat();
  for (const message of messages) {
    message.setResult(new Uint8Array(16 << 10));
  }
  await Promise.all(messages.map((message) => message.ack()));
  assert.equal((await all(queue.jobs("done"))).length, 300);
});

it("keeps a job's visibility timeout unchanged when the handler reports progress", async () => {
  const queue = await tracked("progress");
  await queue.update((settings) => ({ ...settings, visibilityMs: 1 }));
  await queue.sendAll(["long", "short"]);
  const [long] = await queue.receive({ visibilityMs: hourMs });
  assert.ok(long);
  await long.reportProgress("half");
  await assert.rejects(queue.received(long.receipt).reportProgress("half"), /call extend/);
  await queue.receive();
  await eventually(async () => (await queue.get()).ready > 0n);
  assert.equal((await queue.job(long.id))?.state, "running");
});

it("aborts the handler of a canceled job after ten seconds, without a nack", async (t) => {
  const queue = await tracked("canceled");
  await queue.send("x");
  const intervals = t.mock.method(globalThis, "setInterval");
  const errors: unknown[] = [];
  const handler: Jobs["handle"] = async (message, signal) => {
    const aborted = once(signal, "abort");
    await queue.cancelJob(message.id);
    heartbeat?.();
    await aborted;
    throw new Error("stopped");
  };
  const stop = consume(t, queue, handler, { visibilityMs: hourMs, onError: (error) => errors.push(String(error)) });
  const [heartbeat, everyMs] = intervals.mock.calls[0]?.arguments ?? [];
  assert.equal(everyMs, 10_000);
  await eventually(async () => errors.length > 0);
  await stop();
  assert.deepEqual(errors, ["Error: stopped"], "a nack would have reported a stale receipt");
});

it("returns the job of a handler that noticed a shutdown, without a failed attempt", async (t) => {
  const queue = await tracked("deployed");
  const bodies = ["returns", "throws", "combines", "permanent", "acks", "unaware"];
  const sent = await queue.sendAll(bodies);
  let [started, graceOver] = [0, false];
  const handler: Jobs["handle"] = async (message, signal) => {
    started++;
    if (message.text() === "unaware") {
      return eventually(async () => graceOver);
    }
    await once(message.text() === "combines" ? AbortSignal.any([signal]) : signal, "abort");
    graceOver = true;
    if (message.text() === "acks") {
      await message.ack();
    } else if (message.text() === "throws") {
      throw signal.reason;
    } else if (message.text() === "permanent") {
      throw permanent(new Error("interrupted"));
    }
  };
  const stop = consume(t, queue, handler, { graceMs: 0 });
  await eventually(async () => started === bodies.length);
  await stop();
  const found = await Promise.all(sent.map((one) => queue.job(one.handle ?? "")));
  assert.deepEqual(
    found.map((job) => [job?.state, job?.attempts, job?.failures.length]),
    [...Array(4).fill(["ready", 0, 0]), ...Array(2).fill(["done", 1, 0])],
  );
});

it("dead-letters a job whose permanent error is wrapped", async (t) => {
  const queue = await tracked("wrapped");
  consume(t, queue, () => Promise.any([Promise.reject(new Error("outer", { cause: permanent("inner") }))]));
  await assert.rejects(queue.waitJob(await queue.send("x")), { reason: "JOB_DEAD" });
});

it("sends the progress from an outage afterwards", async (t) => {
  const queue = await tracked("outage");
  const sent = await queue.send("x");
  const relay = await Relay.start(node.url);
  t.after(() => relay.stop());
  using relayed = node.client(relay.url);
  const intervals = t.mock.method(globalThis, "setInterval");
  const handler: Jobs["handle"] = async (message) => {
    relay.refusing = true;
    relay.cut();
    await message.reportProgress("first");
    await message.reportProgress("latest");
    relay.refusing = false;
    heartbeat?.();
    await eventually(async () => (await queue.job(sent))?.progress.length === "latest".length);
  };
  const stop = consume(t, relayed.queue("outage"), handler, { visibilityMs: hourMs });
  const [heartbeat] = intervals.mock.calls[0]?.arguments ?? [];
  assert.equal((await queue.waitJob(sent)).attempts, 1);
  await stop();
});

it("shares its connections among 5,000 waits and other calls, and closes them with the client", async (t) => {
  const queue = await tracked("many");
  const sent = (await Promise.all([1, 2, 3, 4, 5].map(() => queue.sendAll(Array(1000).fill("x"))))).flat();
  const relay = await Relay.start(node.url);
  t.after(() => relay.stop());
  using relayed = node.client(relay.url);
  const waits = Promise.all(
    sent.map((one) =>
      relayed
        .queue("many")
        .waitJob(one.handle ?? "")
        .catch((error: JobError) => error.reason),
    ),
  );
  // This wait is the last in line, so the others are pending once it has ended.
  await assert.rejects(relayed.queue("many").waitJob(999_999_999n), { reason: "JOB_NOT_FOUND" });
  await relayed.kv.put("key", "value");
  assert.ok(relay.open <= 4, `${relay.open} connections`); // the client replaces a connection that seems to have stalled
  await relayed.queue("many").purge();
  assert.deepEqual(new Set(await waits), new Set(["JOB_CANCELED"]));
  relayed.close();
  await eventually(async () => relay.open === 0);
});

it("waits for a push handler's job result over the fetch transport, and retries a failed poll", async (t) => {
  await tracked("pushed");
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  const secret = await client.pushTargets.set("pushed", { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` });
  server.on("request", nodePushHandler(jobs.handle, { secret }));
  let polls = 0;
  const transport = createConnectTransport({
    baseUrl: node.url,
    fetch: async (url, init) => {
      if (String(url).endsWith("GetJob") && ++polls === 1) {
        throw new TypeError("fetch failed");
      }
      const headers = new Headers(init?.headers);
      headers.set("Authorization", `Bearer ${node.apiKey}`);
      return fetch(url, { ...init, headers });
    },
  });
  using sender = createClient({ transport, serverless: true });
  const queue = sender.queue("pushed");
  assert.deepEqual(await queue.jobResult(repeat, await queue.sendJob(repeat, 3)), { text: "xxx" });
  assert.ok(polls > 1);
});

it("rejects tracked jobs in the in-memory client, and suggests DevNode", async () => {
  using memory = createMemoryClient();
  const [queue, expected] = [memory.queue("jobs"), { reason: "UNIMPLEMENTED", message: /start a DevNode/ }];
  await assert.rejects(queue.set({ jobRetentionMs: hourMs }), expected);
  await assert.rejects(queue.send("x", { uniqueKey: "k", replace: true }), expected);
  await assert.rejects(queue.waitJob(1n), expected);
});
