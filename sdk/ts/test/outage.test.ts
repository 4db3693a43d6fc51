import assert from "node:assert/strict";
import { describe, it, mock } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { type Client, createClient, FlotillaError } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { Gate } from "./gate.js";
import { client, node } from "./node.js";
import { Relay } from "./relay.js";
import { eventually } from "./timing.js";

/** failing returns a client whose calls all fail, and its attempt count. */
function failing(attempt: (count: number) => void = () => {}): { client: Client; attempts: () => number } {
  let count = 0;
  const fail = async () => {
    attempt(++count);
    throw new ConnectError("the connection was cut", Code.Unavailable);
  };
  const transport: Transport = { unary: fail, stream: fail };
  return { client: createClient({ transport }), attempts: () => count };
}

/** outcome reports whether a failed call may have been applied. */
async function outcome(call: Promise<unknown>): Promise<boolean> {
  const error = await call.then(
    () => assert.fail("it succeeded"),
    (failure: unknown) => failure,
  );
  assert.ok(error instanceof FlotillaError);
  return error.outcomeUnknown;
}

describe("a call", () => {
  it("is retried indefinitely until its signal is aborted", async () => {
    mock.method(Math, "random", () => 0); // skip the backoff
    const controller = new AbortController();
    const { client: cut, attempts } = failing((count) => count === 100 && controller.abort(new Error("enough")));
    await assert.rejects(cut.kv.put("a", "1", { timeoutMs: 3_600_000, signal: controller.signal }), /enough/);
    mock.restoreAll();
    assert.equal(attempts(), 100);
  });

  it("with an unknown outcome stops retrying before its request ID expires on the server", async () => {
    mock.method(Math, "random", () => 0);
    let passed = 0;
    const now = performance.now.bind(performance);
    mock.method(performance, "now", () => now() + passed);
    const { client: cut, attempts } = failing(() => {
      passed += 60_000;
    });
    assert.equal(await outcome(cut.kv.put("a", "1", { timeoutMs: 3_600_000 })), true);
    assert.ok(attempts() >= 8 && attempts() <= 10, `${attempts()} attempts, one a minute`);
    assert.equal(await outcome(cut.kv.get("a", { timeoutMs: 3_600_000 })), false);
    assert.ok(attempts() > 60, "reads have no such limit");
    mock.restoreAll();
  });

  it("reports whether it may have been applied when it times out", async () => {
    // Trigger the timeout after each call has been rejected. A real timeout could interrupt an attempt and leave its outcome unknown.
    const timeoutMs = 600_000;
    let interrupted = 0;
    const now = performance.now.bind(performance);
    mock.method(performance, "now", () => now() + (interrupted < 3 ? 0 : timeoutMs));
    const refusing = () => createClient({ url: "http://127.0.0.1:1", apiKey: "a", timeoutMs, onStateChange: () => interrupted++ });
    const [alone, leasing, together] = [refusing(), refusing(), refusing()];
    const calls = [alone.kv.put("a", "1"), leasing.leases.grant(1000), together.kv.put("1", "1"), together.kv.put("2", "1")];
    const outcomes = await Promise.all(calls.map(outcome));
    mock.restoreAll();
    assert.deepEqual(outcomes, [false, false, false, false]);
    for (const each of [alone, leasing, together]) {
      each.close();
    }
  });
});

describe("a consumer", () => {
  it("acknowledges a processed message once the server is back", async () => {
    const relay = await Relay.start(node.url);
    const far = createClient({ url: relay.url, apiKey: node.apiKey, timeoutMs: 1000 });
    const ended = new AbortController();
    const errors: unknown[] = [];
    let dealt = 0;
    let begin = () => {};
    const begun = new Promise<void>((resolve) => {
      begin = resolve;
    });
    const consumer = far.queue("away").consume(
      () => {
        dealt++;
        begin();
        relay.lead("http://127.0.0.1:1");
        relay.cut();
      },
      { signal: ended.signal, visibilityMs: 600_000, onError: (error) => errors.push(error) },
    );
    await client.queue("away").send("1");
    await begun;
    await assert.rejects(far.kv.get("a", { timeoutMs: 5000 }), "the outage must outlast the client's call timeout");
    relay.lead(node.url);
    await eventually(async () => (await client.queue("away").get()).counts.acked !== 0n);
    ended.abort();
    await consumer;
    assert.deepEqual([dealt, errors], [1, []]);
    far.close();
    await relay.stop();
  });

  it("retries a receive with the same request ID after a lost response, even across connection failures", async (t) => {
    using memory = createMemoryClient();
    const queue = memory.queue("lost-response");
    await queue.send("1");
    const inner = queue as unknown as { receiveOnce(options: unknown, requestId: string): Promise<unknown> };
    const receive = inner.receiveOnce.bind(inner);
    const failures = [true, false, false].map((outcomeUnknown) => new FlotillaError("outage", { reason: "UNREACHABLE", outcomeUnknown }));
    const ids = new Set<string>();
    t.mock.method(inner, "receiveOnce", (options: unknown, requestId: string) => {
      ids.add(requestId);
      return failures.length > 0 ? Promise.reject(failures.shift()) : receive(options, requestId);
    });
    const ended = new AbortController();
    await queue.consume(() => ended.abort(), { signal: ended.signal, concurrency: 1 });
    assert.equal(ids.size, 1, "only the first request ID returns the messages of the lost response");
  });

  it("keeps its handler running while disconnected, and aborts it on learning that the message was redelivered", async () => {
    const visibilityMs = 600;
    await client.queue("long").set({ visibilityMs: 600_000 });
    const gate = new Gate(node);
    const ended = new AbortController();
    const lost = new Promise<unknown>((resolve, reject) => {
      void gate.client.queue("long").consume(
        async (_, signal) => {
          gate.refuse("SHUTTING_DOWN");
          const began = performance.now();
          while (performance.now() < began + 3 * visibilityMs) {
            await gate.until("Batch", (gate.refused.get("Batch") ?? 0) + 1);
            assert.equal(signal.aborted, false);
          }
          await client.queue("long").receive({ waitMs: 60_000 });
          gate.open(); // reconnect only now, so that no visibility extension races with the receive above
          await new Promise((aborted) => (signal.aborted ? aborted(0) : signal.addEventListener("abort", aborted)));
          resolve(signal.reason);
        },
        { signal: ended.signal, visibilityMs, concurrency: 1, onError: reject },
      );
    });
    await gate.until("GetQueue", 1, gate.answered); // wait until the consumer has fetched the queue's visibility timeout
    await client.queue("long").send("1");
    try {
      const reason = await lost;
      assert.ok(reason instanceof FlotillaError && reason.reason === "RECEIPT_STALE", String(reason));
    } finally {
      ended.abort();
      gate.client.close();
    }
  });

  it("aborts its handler after being disconnected for the queue's whole visibility timeout", async (t) => {
    const [queueMs, renewalMs] = [600_000, 10_000];
    using memory = createMemoryClient();
    memory.advance(0);
    const queue = memory.queue("cut-off");
    await queue.set({ visibilityMs: queueMs });
    await queue.send("1");
    const began = Math.ceil(performance.now());
    let passed = 0;
    t.mock.method(performance, "now", () => began + passed);
    t.mock.timers.enable({ apis: ["setInterval"] });
    const away = new FlotillaError("the server is away", { reason: "UNREACHABLE" });
    t.mock.method(queue as unknown as { extendAll(): Promise<unknown> }, "extendAll", () => Promise.reject(away));
    const asked = t.mock.method(queue, "get");
    const ended = new AbortController();
    let consumer: Promise<void> | undefined;
    const signal = await new Promise<AbortSignal>((begun) => {
      const handler = (_: unknown, lost: AbortSignal) => {
        begun(lost);
        return new Promise((resolve) => ended.signal.addEventListener("abort", resolve));
      };
      consumer = queue.consume(handler, { signal: ended.signal, concurrency: 1 });
    });
    await asked.mock.calls[0]?.result; // wait until the consumer has fetched the queue's visibility timeout
    while (!signal.aborted && passed < 2 * queueMs) {
      passed += renewalMs;
      t.mock.timers.tick(renewalMs);
      await setImmediate(); // let the attempt to extend the visibility timeout fail
    }
    ended.abort();
    await consumer;
    assert.deepEqual([passed, signal.reason], [queueMs, away]);
  });
});

describe("messages that have failed together", () => {
  it("are retried at different times", async () => {
    const memory = createMemoryClient();
    memory.advance(0);
    const queue = memory.queue("apart");
    await queue.sendAll(Array.from({ length: 30 }, String));
    const ended = new AbortController();
    let failed = 0;
    const fail = () => {
      failed++;
      if (failed === 30) {
        ended.abort();
      }
      throw new Error("of the handler");
    };
    await queue.consume(fail, { signal: ended.signal, concurrency: 30 });
    memory.advance(750);
    const { ready, delayed } = await queue.get();
    assert.ok(ready > 0n && delayed > 0n, `${ready} are back, and ${delayed} are not`);
    memory.close();
  });
});
