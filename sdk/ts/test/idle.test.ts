import assert from "node:assert/strict";
import { describe, it, type TestContext } from "node:test";
import type { Queue, QueueSettings } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { client } from "./node.js";

const hourMs = 3_600_000;

/**
 * An Obstacle makes the message "next" undeliverable for an hour. It returns a function that makes the message deliverable, either
 * immediately or after a short timer on the server.
 */
type Obstacle = (queue: Queue) => Promise<() => Promise<unknown>>;

/** limited applies the queue limits, sends "first" and "next", and receives "first" to use up the limit. It returns "first". */
async function limited(queue: Queue, settings: QueueSettings) {
  await queue.set(settings);
  await queue.sendAll(["first", "next"].map((body) => ({ body, group: "a" })));
  const [first] = await queue.receive({ visibilityMs: hourMs });
  assert.ok(first);
  return first;
}

const obstacles: Readonly<Record<string, Obstacle>> = {
  "a delay": async (queue) => {
    const { id } = await queue.send("next", { delayMs: hourMs });
    return () => queue.reschedule(id, { delayMs: 50 });
  },
  "its visibility": async (queue) => {
    await queue.set({ inFlightMax: 1 });
    await queue.send("next");
    const [next] = await queue.receive({ visibilityMs: hourMs });
    assert.ok(next);
    return () => next.extend(50);
  },
  "the limit of the queue": async (queue) => {
    const first = await limited(queue, { inFlightMax: 1 });
    return () => first.ack();
  },
  "the limit of its group": async (queue) => {
    const first = await limited(queue, { groupInFlightMax: 1 });
    return () => first.ack();
  },
  "a limit that is lifted": async (queue) => {
    await limited(queue, { inFlightMax: 1 });
    return () => queue.set({});
  },
  "the rate of the queue": async (queue) => {
    await limited(queue, { deliveriesPerSecond: 1 / 3600 });
    return () => queue.set({ deliveriesPerSecond: 10 });
  },
  "the rate of its group": async (queue) => {
    await limited(queue, { groupDeliveriesPerSecond: 1 / 3600 });
    return () => queue.set({ groupDeliveriesPerSecond: 10 });
  },
};

const workers: Readonly<Record<string, (queue: Queue) => Promise<string | undefined>>> = {
  "an idle consumer": async (queue) => {
    const ended = new AbortController();
    let text: string | undefined;
    await queue.consume(
      (message) => {
        text = message.text();
        ended.abort();
      },
      { signal: ended.signal },
    );
    return text;
  },
  "a receiver that waits": async (queue) => (await queue.receive({ waitMs: hourMs }))[0]?.text(),
};

/** idle makes three long polls time out immediately, and returns the number of receive calls made before the fourth. */
function idle(t: TestContext, queue: Queue): Promise<number> {
  const inner = queue as unknown as { ready(waitMs: number, options: unknown): Promise<unknown>; receiveOnce(): unknown; park(): unknown };
  t.mock.method(inner, "park", async () => false); // as in a browser
  const receives = t.mock.method(inner, "receiveOnce");
  const ready = inner.ready.bind(inner);
  let waits = 0;
  return new Promise((resolve) => {
    t.mock.method(inner, "ready", (waitMs: number, options: unknown) => {
      if (++waits === 4) {
        resolve(receives.mock.callCount());
      }
      return ready(waits < 4 ? 0 : waitMs, options);
    });
  });
}

for (const [worker, work] of Object.entries(workers)) {
  describe(worker, () => {
    for (const [obstacle, keepBack] of Object.entries(obstacles)) {
      it(`waits without polling while ${obstacle} blocks a message, and then receives it`, async (t) => {
        using memory = createMemoryClient();
        for (const one of [client, memory]) {
          const queue = one.queue(`${worker}/${obstacle}`);
          const letGo = await keepBack(queue);
          const idled = idle(t, queue);
          const got = work(queue);
          const receives = await idled;
          await letGo();
          assert.deepEqual([receives, await got], [1, "next"]);
        }
      });
    }
  });
}
