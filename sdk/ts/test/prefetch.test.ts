import assert from "node:assert/strict";
import { describe, it, type TestContext } from "node:test";
import type { Message, Queue } from "@flotilla/client";
import { client } from "./node.js";
import { eventually } from "./timing.js";

const backlog = 200;

/** Makes each receive take 40 ms on a clock that otherwise stands still, so that handlers are quick on any machine. */
function slowReceives(t: TestContext, queue: Queue): { nowMs: number } {
  const clock = { nowMs: performance.now() };
  t.mock.method(performance, "now", () => clock.nowMs);
  const inner = queue as unknown as { receiveOnce(...args: unknown[]): Promise<unknown> };
  const receive = inner.receiveOnce.bind(inner);
  t.mock.method(inner, "receiveOnce", (...args: unknown[]) => {
    clock.nowMs += 40;
    return receive(...args);
  });
  return clock;
}

/** Starts a consumer of a backlog, and returns once its handler blocks at the 30th message. */
async function blockedConsumer(t: TestContext, queue: Queue) {
  await Promise.all(Array.from({ length: backlog }, (_, i) => queue.send(String(i))));
  const clock = slowReceives(t, queue);
  const [blocked, released, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>(), new AbortController()];
  const handled: Message[] = [];
  const handler = (message: Message) => {
    if (handled.push(message) !== 30) {
      return undefined;
    }
    blocked.resolve();
    return released.promise;
  };
  const running = queue.consume(handler, { concurrency: 1, signal: ended.signal });
  t.after(() => {
    ended.abort();
    released.resolve();
    return running;
  });
  await blocked.promise;
  return { clock, handled, release: released.resolve, stop: () => ended.abort() };
}

const inFlight = async (queue: Queue) => (await queue.get()).inFlight;

describe("a consumer with quick handlers", () => {
  it("prefetches, and returns the messages that wait too long without using an attempt", async (t) => {
    const queue = client.queue("prefetch/slow");
    const { clock, handled, release } = await blockedConsumer(t, queue);
    assert.ok((await inFlight(queue)) > 50n);
    await eventually(async () => {
      clock.nowMs += 100;
      return (await inFlight(queue)) === 1n;
    });
    release();
    await eventually(() => handled.length === backlog);
    assert.equal(new Set(handled.map((message) => message.text())).size, backlog);
    assert.ok(handled.every((message) => message.deliveries === 1));
  });

  it("returns its prefetched messages when it stops", async (t) => {
    const queue = client.queue("prefetch/stop");
    const { handled, stop } = await blockedConsumer(t, queue);
    stop();
    await eventually(async () => (await inFlight(queue)) === 1n);
    assert.equal(handled.length, 30);
    assert.ok((await queue.receive({ max: 100 })).every((message) => message.deliveries === 1));
  });

  it("does not prefetch from a queue with a limit", async (t) => {
    const queue = client.queue("prefetch/limited");
    await queue.set({ inFlightMax: 1000 });
    await blockedConsumer(t, queue);
    assert.ok((await inFlight(queue)) <= 2n);
  });
});
