// The workloads, which are the same for every side.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout } from "node:timers/promises";

/**
 * @typedef {{ callers: number, bytes: number, size: number, millis: number }} Slice
 * @typedef {{ operations: number, seconds: number }} Outcome
 *
 * @typedef {object} Side A client and its server.
 * @property {(key: string) => Promise<Uint8Array | null | undefined>} get
 * @property {(key: string, value: Buffer) => Promise<unknown>} put
 * @property {(prefix: string) => Promise<Uint8Array[]>} [range]
 * @property {(name: string) => Promise<void>} [lock] Acquires and releases a lock.
 * @property {(key: string, value: Buffer, revision: number) => Promise<number | undefined>} [swap]
 *   Writes a key in a transaction if it has the revision, and returns its new revision.
 * @property {(key: string, changed: (value: Uint8Array) => void) => Promise<() => Promise<void>>} [watch]
 *   Starts a watch, and returns a function that stops it.
 * @property {(name: string) => Promise<boolean>} [check] Takes a token from a bucket of `rateLimit`.
 * @property {(name: string) => Promise<Queue>} queue Creates a queue that tracks jobs.
 * @property {() => unknown} close
 *
 * @typedef {object} Queue
 * @property {(body: string) => Promise<unknown>} send
 * @property {(bodies: string[]) => Promise<unknown>} [sendAll]
 * @property {(concurrency: number, handler: (body: string) => void) => () => Promise<void>} [work]
 *   Starts a worker, and returns a function that stops it and waits for its acknowledgements.
 * @property {() => Promise<number>} length Counts the messages that have not been acknowledged.
 * @property {() => Promise<unknown>} remove
 */

/** How long a worker is left alone, so that it is idle when the next message is sent. */
const idleMs = 3;
const preloadBatch = 500;

/** Its buckets never run out, so each check is a durable write. */
export const rateLimit = { rate: 1, periodMs: 3_600_000, burst: 2 ** 32 - 1 };

/** @type {Record<string, (side: Side, slice: Slice) => Promise<Outcome>>} */
export const workloads = {
  async get(side, slice) {
    const value = Buffer.alloc(slice.bytes, "v");
    await times(slice.callers, (caller) => side.put(`key/${caller}`, value));
    return closedLoop(slice, async (caller) => assert.equal((await side.get(`key/${caller}`))?.length, slice.bytes));
  },

  async put(side, slice) {
    const value = Buffer.alloc(slice.bytes, randomUUID());
    const outcome = await closedLoop(slice, (caller) => side.put(`key/${caller}`, value));
    assert.ok(value.equals(await side.get("key/0")), "the value was not stored");
    return outcome;
  },

  async range(side, slice) {
    const prefix = `range/${slice.size}/${slice.bytes}/`;
    const value = Buffer.alloc(slice.bytes, "v");
    const loaded = (await side.range(prefix)).length === slice.size;
    for (let at = 0; !loaded && at < slice.size; at += preloadBatch) {
      await times(Math.min(preloadBatch, slice.size - at), (i) => side.put(`${prefix}${at + i}`, value));
    }
    return closedLoop(slice, async () => {
      const values = await side.range(prefix);
      assert.equal(values.length, slice.size);
      assert.equal(values.at(-1).length, slice.bytes);
    });
  },

  lock: (side, slice) => closedLoop(slice, (caller) => side.lock(`lock-${caller}`)),

  txn(side, slice) {
    const [prefix, value, revisions] = [randomUUID(), Buffer.alloc(slice.bytes, "v"), Array(slice.callers).fill(0)];
    return closedLoop(slice, async (caller) => {
      revisions[caller] = await side.swap(`${prefix}/${caller}`, value, revisions[caller]);
      assert.ok(revisions[caller], "the condition failed");
    });
  },

  async watch(side, slice) {
    const [key, value] = [randomUUID(), Buffer.alloc(slice.bytes, "v")];
    let received, left;
    const stops = await times(slice.size, () =>
      side.watch(key, (got) => {
        if (--left === 0) {
          received.resolve(got);
        }
      }),
    );
    try {
      return await closedLoop(slice, async () => {
        [received, left] = [Promise.withResolvers(), slice.size];
        const [got] = await Promise.all([received.promise, side.put(key, value)]);
        assert.equal(got.length, slice.bytes);
      });
    } finally {
      await Promise.all(stops.map((stop) => stop()));
    }
  },

  ratelimit: (side, slice) => closedLoop(slice, async (caller) => assert.ok(await side.check(`bucket-${caller}`))),

  send: withQueue(async (queue, body, slice) => {
    const outcome = await closedLoop(slice, () => queue.send(body));
    assert.equal(await queue.length(), outcome.operations);
    return outcome;
  }),

  drain: withQueue(async (queue, body, { size, callers }) => {
    for (let at = 0; at < size; at += preloadBatch) {
      await queue.sendAll(Array(Math.min(preloadBatch, size - at)).fill(body));
    }
    const done = Promise.withResolvers();
    let [handled, bytes] = [0, 0];
    const began = performance.now();
    const stop = queue.work(callers, (received) => {
      bytes += received.length;
      if (++handled === size) {
        done.resolve();
      }
    });
    await done.promise;
    await stop();
    const seconds = (performance.now() - began) / 1000;
    assert.equal(bytes, size * body.length);
    assert.equal(await queue.length(), 0);
    return { operations: size, seconds };
  }),

  wake: withQueue(async (queue, body, { size, callers }) => {
    let started;
    const stop = queue.work(callers, (received) => started.resolve({ at: performance.now(), received }));
    const once = async () => {
      await setTimeout(idleMs);
      started = Promise.withResolvers();
      const began = performance.now();
      const [{ at, received }] = await Promise.all([started.promise, queue.send(body)]);
      assert.equal(received, body);
      return (at - began) / 1000;
    };
    try {
      await once(); // the worker connects
      let seconds = 0;
      for (let i = 0; i < size; i++) {
        seconds += await once();
      }
      return { operations: size, seconds };
    } finally {
      await stop();
    }
  }),
};

/**
 * @param {number} count
 * @param {(index: number) => Promise<unknown>} call
 */
function times(count, call) {
  return Promise.all(Array.from({ length: count }, (_, index) => call(index)));
}

/**
 * @param {Slice} slice
 * @param {(caller: number) => Promise<unknown>} call
 * @returns {Promise<Outcome>}
 */
async function closedLoop({ callers, millis }, call) {
  const began = performance.now();
  let operations = 0;
  await times(callers, async (caller) => {
    do {
      await call(caller);
      operations++;
    } while (performance.now() - began < millis);
  });
  return { operations, seconds: (performance.now() - began) / 1000 };
}

/**
 * Gives each slice of a workload a new queue.
 * @param {(queue: Queue, body: string, slice: Slice) => Promise<Outcome>} run
 * @returns {(side: Side, slice: Slice) => Promise<Outcome>}
 */
function withQueue(run) {
  return async (side, slice) => {
    const queue = await side.queue(`bench-${randomUUID().slice(0, 8)}`);
    try {
      return await run(queue, "m".repeat(slice.bytes), slice);
    } finally {
      await queue.remove();
    }
  };
}
