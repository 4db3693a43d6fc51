import assert from "node:assert/strict";
import { it } from "node:test";
import { queryObjects } from "node:v8";
import { client } from "./node.js";
import { eventually } from "./timing.js";

/** grown calls `step` repeatedly, and returns the increase in live promises. The first fifth of the calls is a warm-up. */
async function grown(steps: number, step: () => Promise<unknown>): Promise<number> {
  let early = 0;
  for (let i = 0; i < steps; i++) {
    if (i === steps / 5) {
      early = queryObjects(Promise, { format: "count" });
    }
    await step();
  }
  return queryObjects(Promise, { format: "count" }) - early;
}

// Version 2.3 of @connectrpc/connect retains every message of a stream until the stream ends, and a stream can stay open for months.
it("does not leak stream messages", async () => {
  const { revision } = await client.kv.put("counter", "0");
  const changes = client.kv.watch("counter", { from: revision });
  await changes.next();
  const more = await grown(500, () => Promise.all([client.kv.put("counter", "1"), client.kv.get("other"), changes.next()]));
  await changes.return();
  assert.ok(more < 200, `there are ${more} promises more`);
});

it("does not leak messages that a consumer has processed", async (t) => {
  const queue = client.queue("many");
  const ended = new AbortController();
  let handled = 0;
  const consumer = queue.consume(() => void handled++, { concurrency: 1, signal: ended.signal });
  t.after(() => {
    ended.abort();
    return consumer;
  });
  await queue.send("warm-up");
  await eventually(() => handled > 0);
  const early = queryObjects(Promise, { format: "count" });
  await queue.sendAll(Array.from({ length: 500 }, String));
  await eventually(() => handled > 500);
  // Pending acknowledgements hold promises too, but unlike a leak they end.
  await eventually(() => queryObjects(Promise, { format: "count" }) - early < 200, 200);
});
