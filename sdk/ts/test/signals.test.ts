import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { it } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { client } from "./node.js";

setFlagsFromString("--expose-gc");
const gc: () => void = runInNewContext("gc");

/** How many calls are measured. `FLOTILLA_CALLS=1000000` finds smaller leaks, and takes longer. */
const measured = Number(process.env["FLOTILLA_CALLS"] ?? 40_000);

/** heap is how much memory is used, without what nobody needs. */
async function heap(): Promise<number> {
  for (let i = 0; i < 3; i++) {
    await new Promise((resolve) => setImmediate(resolve)); // what is kept until the end of a turn
    gc();
  }
  return process.memoryUsage().heapUsed;
}

it("keeps nothing of the calls that one signal could have ended", async (t) => {
  const { signal } = new AbortController();
  const calls = async (count: number) => {
    for (let i = 0; i < count; i += 1000) {
      await Promise.all(Array.from({ length: 1000 }, () => client.kv.get("a", { signal })));
    }
  };
  await calls(20_000);
  const before = await heap();
  await calls(measured);
  const more = (await heap()) - before;
  t.diagnostic(`the heap had ${before} bytes, and ${more} more after ${measured} calls`);
  assert.ok(more < 40_000 * 20, `there are ${more} bytes more`);
});

it("listens once to a signal, whatever it could end", async () => {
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
