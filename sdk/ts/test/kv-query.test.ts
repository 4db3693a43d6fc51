import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { client } from "./node.js";
import { all, refused } from "./refused.js";

describe("a range", () => {
  it("is sorted as requested, and filtered by revision", async () => {
    const first = await client.kv.put("q/a", "3");
    await client.kv.put("q/b", "1");
    await client.kv.put("q/c", "2");
    const last = await client.kv.put("q/a", "0");
    const keys = async (query: Parameters<typeof client.kv.range>[1]) =>
      (await all(client.kv.range({ prefix: "q/" }, query))).map(({ key }) => key.slice(2)).join("");
    assert.equal(await keys({ orderBy: "value" }), "abc");
    assert.equal(await keys({ orderBy: "value", descending: true }), "cba");
    assert.equal(await keys({ orderBy: "revision" }), "bca");
    assert.equal(await keys({ orderBy: "createRevision" }), "abc");
    assert.equal(await keys({ orderBy: "version", descending: true, limit: 1 }), "a");
    assert.equal(await keys({ minRevision: last.revision }), "a");
    assert.equal(await keys({ maxRevision: last.revision - 1n }), "bc");
    assert.equal(await keys({ minCreateRevision: first.revision + 1n }), "bc");
    assert.equal(await keys({ maxCreateRevision: first.revision }), "a");
  });

  it("fails with TOO_LARGE if it has over 10,000 keys and is not sorted by key", async () => {
    await Promise.all(Array.from({ length: 10_001 }, (_, i) => client.kv.put(`long/${i}`, "")));
    let seen = 0;
    const read = async () => {
      for await (const _ of client.kv.range({ prefix: "long/" }, { orderBy: "revision" })) {
        seen++;
      }
    };
    await refused(read(), "TOO_LARGE");
    assert.ok(seen > 0, `${seen}`);
    assert.equal((await all(client.kv.range({ prefix: "long/" }, { keysOnly: true }))).length, 10_001);
  });
});

describe("a key", () => {
  it("can have its value or its lease changed without affecting the other", async () => {
    const lease = await client.leases.hold(60_000);
    await client.kv.put("kept", "1", { lease: lease.id });
    await client.kv.put("kept", "2", { keepLease: true });
    assert.equal((await client.kv.get("kept"))?.lease, lease.id);
    const { revision } = await client.kv.setLease("kept", undefined);
    await lease.release();
    const found = await client.kv.get("kept");
    assert.deepEqual([found?.text(), found?.lease, found?.revision], ["2", undefined, revision]);
    await refused(client.kv.setLease("kept", lease.id), "LEASE_NOT_FOUND");
    await refused(client.kv.setLease("nothing", undefined), "KEY_NOT_FOUND");
    await refused(client.kv.put("nothing", "1", { keepLease: true }), "KEY_NOT_FOUND");
  });
});

describe("a watch", () => {
  it("delivers only the requested changes", async () => {
    const { revision: from } = await client.kv.put("w/a", "1");
    await client.kv.delete("w/a");
    await client.kv.put("w/b", "2");
    await client.kv.delete("w/b");
    for (const [only, wanted] of [
      ["put", ["put w/a", "put w/b"]],
      ["delete", ["delete w/a", "delete w/b"]],
    ] as const) {
      const seen: string[] = [];
      for await (const { type, key } of client.kv.watch({ prefix: "w/" }, { from, only })) {
        if (seen.push(`${type} ${key}`) === 2) {
          break;
        }
      }
      assert.deepEqual(seen, wanted);
    }
  });

  it("delivers the changes of a transaction together", async () => {
    const batches = client.kv.watchBatches({ prefix: "t/" });
    const first = await batches.next();
    assert.deepEqual(first.value?.changes, []);
    const put = { value: "1" };
    const { revision } = await client.transaction({
      do: [
        { put: "t/a", ...put },
        { put: "t/b", ...put },
        { put: "other", ...put },
      ],
    });
    for await (const batch of batches) {
      if (batch.changes.length > 0) {
        assert.equal(batch.revision, revision);
        assert.deepEqual(
          batch.changes.map(({ key }) => key),
          ["t/a", "t/b"],
        );
        break;
      }
    }
  });
});
