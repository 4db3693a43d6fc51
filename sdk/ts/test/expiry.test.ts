import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { ConflictError, TypedKV } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { z } from "zod";
import { client } from "./node.js";
import { refused } from "./refused.js";

const ttlMs = 3_600_000;
const Count = z.object({ count: z.number() });
const increment = ({ count } = { count: 0 }) => ({ count: count + 1 });
const hoursOf = (entry: { remainingMs: number | undefined } | undefined) => Math.round((entry?.remainingMs ?? 0) / ttlMs);

for (const [where, open] of Object.entries({ "on a node": () => client, "in memory": createMemoryClient })) {
  describe(`keys ${where}`, () => {
    it("with a TTL get a new lease when they are recreated", async () => {
      const { kv, leases } = open();
      const claim = async () => {
        await kv.put("owner", "", { ttlMs, ifAbsent: true });
        return (await kv.get("owner")) ?? assert.fail();
      };
      const first = await claim();
      await kv.delete("owner");
      const second = await claim();
      await leases.revoke(first.lease ?? 0n);
      assert.ok(await kv.get("owner"));
      await leases.revoke(second.lease ?? 0n);
      for await (const { type, expired } of kv.watch("owner", { from: second.revision + 1n })) {
        assert.deepEqual([type, expired], ["delete", undefined]);
        break;
      }
    });

    it("can have their TTL extended without extending another key that shares their lease", async () => {
      const { kv } = open();
      await kv.put("parent", "", { ttlMs });
      await kv.put("child", "", { lease: (await kv.get("parent"))?.lease ?? 0n });
      assert.equal(hoursOf(await kv.extendTtl("child", { ttlMs: 2 * ttlMs })), 1);
      assert.equal(hoursOf(await kv.extendTtl("parent", { ttlMs: 3 * ttlMs })), 3);
      assert.equal(hoursOf(await kv.getWithTtl("child")), 1);
    });

    it("keep their TTL when an invalid TTL change is rejected", async () => {
      const { kv } = open();
      await kv.put("kept", "", { ttlMs });
      for (const invalid of [0, -1000, undefined as never]) {
        await refused(kv.setTtl("kept", invalid), "INVALID_FIELD");
      }
      await refused(kv.extendTtl("kept", { ttlMs: 0 }), "INVALID_FIELD");
      assert.equal(hoursOf(await kv.getWithTtl("kept")), 1);
    });

    it("lose no concurrent update of a typed value", async () => {
      const counts = new TypedKV(open().kv, Count);
      await Promise.all(Array.from({ length: 10 }, () => counts.update("hits", increment, { ttlMs })));
      const entry = await counts.extendTtl("hits", { ttlMs: 2 * ttlMs });
      assert.deepEqual([entry?.value, hoursOf(entry)], [{ count: 10 }, 2]);
    });
  });
}

describe("a typed value", () => {
  it("keeps its expiry time when updated, and gets a new expiry time from extendTtl", async () => {
    const memory = createMemoryClient();
    memory.advance(0);
    const counts = new TypedKV(memory.kv, Count);
    await counts.put("a", { count: 1 }, { ttlMs });
    memory.advance(ttlMs - 1);
    await counts.update("a", increment);
    assert.equal((await counts.getWithTtl("a"))?.remainingMs, 1);
    await counts.extendTtl("a");
    memory.advance(ttlMs - 1);
    assert.deepEqual(await counts.getWithTtl("a"), { value: { count: 2 }, revision: 3n, remainingMs: 1 });
    memory.advance(1);
    assert.equal(await counts.extendTtl("a"), undefined);
  });

  it("is validated on both read and write", async () => {
    const counts = new TypedKV(client.kv, Count);
    for (const text of ["not JSON", '{"count":"1"}']) {
      await client.kv.put("invalid", text);
      await refused(counts.update("invalid", increment), "INVALID_FIELD");
      await refused(counts.put("invalid", { count: Number.NaN }), "INVALID_FIELD");
      assert.equal((await client.kv.get("invalid"))?.text(), text);
    }
  });

  it("does not repeat a create whose outcome is unknown", async (t) => {
    const { kv } = createMemoryClient();
    const put = t.mock.method(kv, "put");
    for (const [call, reason] of (["REVISION_MISMATCH", "KEY_EXISTS"] as const).entries()) {
      put.mock.mockImplementationOnce(() => Promise.reject(new ConflictError("conflict", { reason, outcomeUnknown: true })), call);
    }
    await assert.rejects(new TypedKV(kv, Count).update("a", increment), { reason: "KEY_EXISTS", outcomeUnknown: true });
  });

  it("stops retrying conflicts at the timeout", async (t) => {
    let now = performance.now();
    t.mock.method(performance, "now", () => now);
    const counts = new TypedKV(createMemoryClient().kv, Count);
    const conflict = t.mock.fn(async () => {
      now += 4000;
      return (await counts.put("a", { count: 0 })).value;
    });
    await assert.rejects(counts.update("a", conflict), ConflictError);
    assert.equal(conflict.mock.callCount(), 3);
  });
});
