import assert from "node:assert/strict";
import { describe, it, mock } from "node:test";
import { LostError, type Message } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { client } from "./node.js";
import { eventually, shortTtlMs, throughout } from "./timing.js";

describe("a queue", () => {
  it("delivers messages until they are acknowledged", async () => {
    const queue = client.queue("jobs");
    await queue.send("first", { attributes: { kind: "mail" }, dedupId: "1" });
    assert.equal((await queue.send("first", { dedupId: "1" })).duplicate, true);
    const [message] = await queue.receive();
    assert.equal(message?.text(), "first");
    assert.deepEqual(message?.attributes, { kind: "mail" });
    assert.deepEqual(await queue.receive(), []);
    await message?.nack();
    const [again] = await queue.receive();
    assert.equal(again?.deliveries, 2);
    await again?.extend(60_000);
    await again?.ack();
    await assert.rejects(again?.ack() ?? Promise.resolve(), LostError);
    assert.equal((await queue.get()).ready, 0n);
  });

  it("lets an idle consumer fetch each new message with a single receive call", async () => {
    const queue = client.queue("trickle");
    await queue.set({ inFlightMax: 100 }); // rules out parked receives
    const internals = queue as unknown as Record<"receiveOnce" | "ready", () => Promise<unknown>>;
    const receives = mock.method(internals, "receiveOnce").mock;
    const waits = mock.method(internals, "ready").mock;
    const ended = new AbortController();
    let handled = 0;
    const consumer = queue.consume(() => handled++, { signal: ended.signal });
    await eventually(() => waits.callCount() > 0);
    for (let sent = 1; sent <= 3; sent++) {
      await queue.send("job");
      await eventually(() => handled === sent && waits.callCount() > sent);
    }
    ended.abort();
    await consumer;
    assert.equal(receives.callCount(), 1 + 3);
  });

  it("delivers a new message to an idle consumer without a further receive call", async () => {
    const queue = client.queue("parked");
    const receives = mock.method(queue as unknown as Record<"receiveOnce", () => Promise<unknown>>, "receiveOnce").mock;
    const ended = new AbortController();
    let handled = 0;
    const consumer = queue.consume(() => handled++, { signal: ended.signal });
    // A send may come before the receive is parked.
    await eventually(async () => {
      const [before, calls] = [handled, receives.callCount()];
      await queue.send("job");
      await eventually(() => handled > before);
      return before > 0 && receives.callCount() === calls;
    });
    ended.abort();
    await consumer;
  });

  it("is consumed concurrently, and retries each message until it is processed", async () => {
    const queue = client.queue("work");
    const ended = new AbortController();
    const done = new Map<string, number>();
    let together = 0;
    let most = 0;
    const failures: unknown[] = [];
    const consumer = queue.consume(
      async (message) => {
        most = Math.max(most, ++together);
        await eventually(() => most >= 7); // the first messages may arrive one by one
        await new Promise((resolve) => setImmediate(resolve));
        together--;
        if (message.deliveries === 1 && Number(message.text()) % 10 === 0) {
          throw new Error("not now");
        }
        done.set(message.text(), (done.get(message.text()) ?? 0) + 1);
        if (done.size === 200) {
          ended.abort();
        }
      },
      { concurrency: 7, signal: ended.signal, backoffMs: () => 0, onError: (error) => failures.push(error) },
    );
    await Promise.all(Array.from({ length: 200 }, (_, i) => queue.send(String(i))));
    await consumer;
    assert.equal(done.size, 200);
    assert.ok([...done.values()].every((times) => times === 1));
    assert.equal(failures.length, 20);
    assert.equal(most, 7);
    const { ready, inFlight } = await queue.get();
    assert.deepEqual({ ready, inFlight }, { ready: 0n, inFlight: 0n });
  });

  it("lets handlers acknowledge or nack messages themselves", async () => {
    const queue = client.queue("settled");
    const ended = new AbortController();
    const failures: unknown[] = [];
    const ways: Record<string, (message: Message) => Promise<unknown>> = {
      together: (message) => client.transaction({ do: [{ put: "settled", value: "yes" }, { ack: message }] }),
      early: (message) => message.ack(),
      back: async (message) => message.deliveries === 1 && message.nack(),
    };
    await queue.sendAll(Object.keys(ways).map((body) => ({ body })));
    let dealt = 0;
    await queue.consume(
      async (message) => {
        if (++dealt === 4) {
          ended.abort();
        }
        await ways[message.text()]?.(message);
      },
      { signal: ended.signal, onError: (error) => failures.push(error) },
    );
    assert.deepEqual(failures, []);
    const { ready, inFlight } = await queue.get();
    assert.deepEqual({ ready, inFlight }, { ready: 0n, inFlight: 0n });
  });

  it("extends a message's visibility timeout while its handler runs", async () => {
    const queue = client.queue("slow");
    await queue.send("long");
    const ended = new AbortController();
    let deliveries = 0;
    await queue.consume(
      async () => {
        deliveries++;
        await throughout(2.5 * shortTtlMs, async () => {
          assert.deepEqual(await queue.receive(), []);
        });
        ended.abort();
      },
      { signal: ended.signal, visibilityMs: shortTtlMs },
    );
    assert.equal(deliveries, 1);
    assert.equal(await queue.purge({ remove: true }), 0n);
  });

  it("records the outcome of a handler that finishes long after its consumer was stopped", { timeout: 30_000 }, async () => {
    for (const graceMs of [1000, Number.POSITIVE_INFINITY]) {
      const queue = createMemoryClient().queue("late");
      await queue.send("1");
      const ended = new AbortController();
      const errors: unknown[] = [];
      let finish = () => {};
      let consumer: Promise<void> | undefined;
      const begun = new Promise<void>((begin) => {
        const handler = () => {
          begin();
          return new Promise<void>((resolve) => {
            finish = resolve;
          });
        };
        const options = { signal: ended.signal, graceMs, onError: (error: unknown) => errors.push(error) };
        consumer = queue.consume(handler, options);
      });
      await begun;
      mock.timers.enable({ apis: ["setTimeout"] });
      try {
        ended.abort();
        await new Promise((resolve) => setImmediate(resolve));
        mock.timers.tick(60_000);
      } finally {
        mock.timers.reset();
      }
      finish();
      await consumer;
      assert.deepEqual(errors, []);
      const { ready, inFlight } = await queue.get();
      assert.deepEqual({ ready, inFlight }, { ready: 0n, inFlight: 0n });
    }
  });

  it("keeps being consumed regardless of what value an application callback throws", { timeout: 30_000 }, async () => {
    const queue = client.queue("failing");
    const thrown = [Object.create(null), Object.assign(new Error(), { message: { code: 7 } }), new Error("not now")];
    await queue.send("1");
    const ended = new AbortController();
    let told = 0;
    let deliveries = 0;
    await queue.consume(
      (message) => {
        deliveries = message.deliveries;
        if (deliveries > thrown.length) {
          ended.abort();
          return;
        }
        throw thrown[deliveries - 1];
      },
      {
        signal: ended.signal,
        visibilityMs: shortTtlMs,
        backoffMs: (count) => {
          if (count === thrown.length) {
            throw new Error("of the program's own pauses");
          }
          return 0;
        },
        onError: () => {
          told++;
          throw new Error("of what is told");
        },
      },
    );
    assert.equal(deliveries, 4);
    assert.equal(told, 4, "onError must get the three handler errors and the error from backoffMs");
  });
});
