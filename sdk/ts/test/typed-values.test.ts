// Tests the values that only JavaScript has. The tests in tests/values cover what all SDKs have in common.
import assert from "node:assert/strict";
import { it } from "node:test";
import { Jobs, jobKind, json, type Schema, TypedKV } from "@flotilla/client";
import { z } from "zod";
import { client } from "./node.js";
import { refused } from "./refused.js";

const at = new Date("2027-01-05T12:00:00.123Z");
const big = 2n ** 53n + 1n;

const equal: [Schema<unknown>, unknown][] = [
  [z.void(), undefined],
  [z.object({ a: z.string() }).optional(), undefined],
  [z.date(), at],
  [z.coerce.date(), at],
  [z.object({ at: z.date(), text: z.string(), list: z.array(z.date().optional()) }), { at, text: at.toISOString(), list: [undefined, at] }],
  [z.union([z.object({ at: z.date() }), z.object({ error: z.string() })]), { at }],
  [z.array(z.bigint()), [1n, big, -big, 1234567890123456800n]],
  [z.array(z.number()), [1e20, 1e300, 2 ** 60, 0.1]],
  [z.unknown(), { big, text: `${big} \ud83d` }],
];

it("returns the arguments and the result of a job with the types of their schemas", async (t) => {
  const queue = client.queue("typed");
  await queue.set({ jobRetentionMs: 60_000 });
  const jobs = new Jobs();
  const stop = new AbortController();
  const worker = queue.consume(jobs.handle, { signal: stop.signal });
  t.after(() => {
    stop.abort();
    return worker;
  });
  for (const [i, [schema, value]] of equal.entries()) {
    const kind = jobKind(`kind-${i}`, schema, schema);
    jobs.handleJob(kind, async ({ args, message }) => {
      await message.reportProgress("😀".slice(0, 1)); // a truncated status does not fail the job
      return args;
    });
    assert.deepEqual(await queue.jobResult(kind, await queue.sendJob(kind, value)), value);
  }
});

it("rejects a value that would be read back as another", async () => {
  const values = new TypedKV(client.kv, z.unknown());
  for (const value of [Number.NaN, -Infinity, new Map([[1, 2]]), new Set([1]), new Uint8Array(1), new Date(Number.NaN), at, 1n, () => {}]) {
    await refused(values.put("rejected", { value }), "INVALID_FIELD");
  }
  await refused(new TypedKV(client.kv, z.string().or(z.date())).put("rejected", at), "INVALID_FIELD");
  await refused(client.kv.put("rejected", "\ud83d"), "INVALID_FIELD");
  assert.equal(await client.kv.get("rejected"), undefined);
});

it("never rounds an integer that it reads", async () => {
  await client.kv.put("big", `{"id":${big}}`);
  assert.equal(json((await client.kv.get("big"))?.json()), `{"id":${big}}`);
  await refused(new TypedKV(client.kv, z.object({ id: z.number() })).get("big"), "INVALID_FIELD");
});

it("updates a value whose schema has transforms and random defaults", async () => {
  const schema = z.object({
    id: z.string().default(() => crypto.randomUUID()),
    tags: z.array(z.string()).transform((tags) => new Set(tags)),
    at: z.coerce.date(),
  });
  const values = new TypedKV(client.kv, schema);
  await values.put("transformed", { tags: [], at });
  await client.kv.put("transformed", '{"tags":["a"],"at":"2027-01-05T12:00:00.123456789Z","other":1.0}');
  const { value } = await values.update("transformed", (old) => ({ ...old, at: old?.at, tags: [...(old?.tags ?? []), "b"] }));
  const want = `{"tags":["a","b"],"at":"2027-01-05T12:00:00.123456789Z","other":1.0,"id":"${value.id}"}`;
  assert.equal((await client.kv.get("transformed"))?.text(), want);
});

it("removes an element from a list that the schema reorders", async () => {
  const sorted = z.array(z.string()).transform((tags) => [...tags].sort());
  await client.kv.put("sorted", '["\\u0063","\\u0061","b"]');
  await new TypedKV(client.kv, sorted).update("sorted", (tags = []) => tags.filter((tag) => tag !== "a"));
  assert.deepEqual((await client.kv.get("sorted"))?.json(), ["b", "c"]);
});

it("does not recreate a key with a TTL as a permanent key", async () => {
  const counts = new TypedKV(client.kv, z.number());
  const deleteAndAdd = async (count = 0) => {
    await client.kv.delete("ended");
    return count + 1;
  };
  await counts.put("ended", 5, { ttlMs: 3_600_000 });
  await refused(counts.update("ended", deleteAndAdd), "KEY_NOT_FOUND");
  await refused(counts.update("never", deleteAndAdd, { ifExists: true }), "KEY_NOT_FOUND");
  await counts.put("ended", 5);
  assert.equal((await counts.update("ended", deleteAndAdd)).value, 1);
});
