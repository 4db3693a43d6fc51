import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { it } from "node:test";
import { queryObjects } from "node:v8";
import { client } from "./node.js";

/** How many calls are measured. `FLOTILLA_CALLS=1000000` finds rarer leaks, and takes longer. */
const measured = Number(process.env["FLOTILLA_CALLS"] ?? 40_000);

/** objects counts live objects, including functions. Heap size is less reliable: it varies by a megabyte even without a leak. */
async function objects(): Promise<number> {
  await new Promise((resolve) => setImmediate(resolve)); // some objects live until the end of the event loop turn
  return queryObjects(Object, { format: "count" });
}

it("does not leak calls that share an abort signal", async (t) => {
  const { signal } = new AbortController();
  const calls = async (count: number) => {
    for (let i = 0; i < count; i += 100) {
      await Promise.all(Array.from({ length: 100 }, () => client.kv.get("a", { signal })));
    }
  };
  await calls(2000);
  const before = await objects();
  await calls(measured);
  const more = (await objects()) - before;
  t.diagnostic(`there were ${before} objects, and ${more} more after ${measured} calls`);
  assert.ok(more < 20_000, `there are ${more} objects more`); // a leak retains at least one object per call
});

it("adds only one listener to a signal that many operations share", async () => {
  const { signal } = new AbortController();
  for (let i = 0; i < 3; i++) {
    await client.kv.put("a", "1", { signal });
    await client.queue("none").receive({ signal });
    await (await client.locks.acquire("signal", { signal })).release();
    for await (const _ of client.kv.watchBatches("a", { signal })) {
      break;
    }
    for await (const _ of client.configs.observe("none", { signal })) {
      break;
    }
  }
  assert.equal(getEventListeners(signal, "abort").length, 1);
});
