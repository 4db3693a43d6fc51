import assert from "node:assert/strict";
import { describe, it } from "node:test";
import type { If, Partition } from "@flotilla/client";
import { client } from "./node.js";
import { all, refused } from "./refused.js";

describe("a condition", () => {
  it("compares a key, or all keys of a range", async () => {
    const lease = await client.leases.hold(60_000);
    const { revision } = await client.kv.put("c/a", "5", { lease: lease.id });
    await client.kv.put("c/b", "6");
    const holds = async (condition: If) => (await client.transaction({ if: [condition] })).succeeded;
    const all: readonly [If, boolean][] = [
      [{ key: "c/a", value: "5" }, true],
      [{ key: "c/a", is: "<", value: "6" }, true],
      [{ key: "c/a", is: ">", value: "5" }, false],
      [{ key: "c/a", revision }, true],
      [{ key: "c/a", is: "!=", revision }, false],
      [{ key: "c/a", createRevision: revision }, true],
      [{ key: "c/a", lease: lease.id }, true],
      [{ key: "c/b", lease: 0n }, true],
      [{ key: "c/none", exists: false }, true],
      [{ key: "c/none", is: "!=", exists: false }, false],
      [{ key: "c/none", value: "" }, false],
      [{ keys: { prefix: "c/" }, is: ">", value: "4" }, true],
      [{ keys: { prefix: "c/" }, is: ">", value: "5" }, false],
      [{ keys: { prefix: "c/" }, version: 1n }, true],
    ];
    for (const [condition, wanted] of all) {
      assert.equal(
        await holds(condition),
        wanted,
        JSON.stringify(condition, (_, value) => (typeof value === "bigint" ? `${value}` : value)),
      );
    }
    await lease.release();
  });
});

describe("a transaction", () => {
  it("applies every kind of operation in one commit", async () => {
    await client.queue("in").send("job");
    const [job] = await client.queue("in").receive();
    assert.ok(job);
    const lease = await client.leases.hold(60_000);
    const lock = await client.locks.acquire("t/lock");
    const elsewhere = await client.locks.acquire("t/elsewhere");
    await client.kv.put("t/old", "1");
    await client.schedules.put("t/old", { everyMs: 3_600_000, queue: "ticks" });
    const { results, revision } = await client.transaction({
      do: [
        { put: "t/new", value: "2", ifAbsent: true, lease: lease.id },
        { delete: "t/old", previous: true },
        { ack: job },
        { send: "out", body: "done", priority: 3, attributes: { kind: "mail" } },
        { release: lock },
        { release: elsewhere.fence },
        { publish: "t/limits", body: "max = 1", contentType: "toml", comment: "with the rest" },
        { register: { service: "t-web", id: "1", address: "10.0.0.7", port: 80 }, lease: lease.id },
        { schedule: "t/nightly", cron: "30 2 * * *", queue: "reports" },
        { unschedule: "t/old" },
        { transaction: { if: [{ key: "t/none", exists: true }], else: [{ range: { prefix: "t/" }, keysOnly: true, limit: 1 }] } },
      ],
    });
    assert.equal(results[1]?.previous?.[0]?.text(), "1");
    assert.equal(results[1]?.deleted, 1n);
    assert.equal(results[6]?.version, 1n);
    assert.equal(results[8]?.next?.getUTCMinutes(), 30);
    assert.deepEqual(
      results[10]?.transaction?.read[0]?.map(({ key }) => key),
      ["t/new"],
    );
    assert.equal((await client.kv.get("t/new"))?.revision, revision);
    await refused(job.ack(), "RECEIPT_STALE");
    const [message] = await client.queue("out").receive();
    assert.deepEqual([message?.id, message?.priority, message?.attributes["kind"]], [results[3]?.sent?.id, 3, "mail"]);
    assert.ok(lock.signal.aborted, "releasing the lock in a transaction must abort its signal");
    assert.equal(lock.lost, undefined);
    assert.deepEqual(await all(client.locks.list({ prefix: "t/" })), []);
    assert.equal((await client.registry.resolve("t-web")).length, 1);
    assert.deepEqual(
      (await all(client.schedules.list({ prefix: "t/" }))).map(({ name }) => name),
      ["t/nightly"],
    );
    await client.transaction({
      do: [
        { deregister: "t-web", id: "1" },
        { setLease: "t/new", lease: undefined },
      ],
    });
    assert.deepEqual(await client.registry.resolve("t-web"), []);
    await lease.release();
    assert.equal((await client.kv.get("t/new"))?.text(), "2");
    await elsewhere.release().catch(() => {}); // already released through its fence
  });

  it("sends a message with a unique key", async () => {
    const send = async (uniqueUntil: "begun" | "done") => {
      const { results } = await client.transaction({ do: [{ send: "t-unique", body: uniqueUntil, uniqueKey: "shop-7", uniqueUntil }] });
      return results[0]?.sent;
    };
    const first = await send("begun");
    assert.deepEqual(await send("done"), { ...first, duplicate: true });
    const [begun] = await client.queue("t-unique").receive();
    assert.equal(begun?.id, first?.id);
    const second = await send("done");
    assert.equal(second?.duplicate, false);
    const [message] = await client.queue("t-unique").receive();
    assert.equal((await send("begun"))?.id, second?.id, "the unique key must stay taken until the message is acknowledged");
    await message?.ack();
    assert.equal((await send("begun"))?.duplicate, false);
  });

  it("releases a partition atomically with the worker's final write", async () => {
    const ended = new AbortController();
    const work = async (partition: Partition, signal: AbortSignal) => {
      if (partition.number === 0 && (await client.kv.get("done/0")) === undefined) {
        await client.transaction({ do: [{ put: "done/0", value: "yes" }, { releasePartition: partition }] });
        await refused(client.kv.put("done/0", "late", { fence: partition.fence }), "FENCING_TOKEN_STALE");
        ended.abort();
      }
      await new Promise((resolve) => (signal.aborted ? resolve(0) : signal.addEventListener("abort", resolve)));
    };
    await client.workGroups.run("givers", work, { partitions: 2, signal: ended.signal, forGood: true });
    assert.equal((await client.kv.get("done/0"))?.text(), "yes");
  });

  it("is rejected as a whole if one operation is invalid", async () => {
    await client.tenant.createNamespaces(["elsewhere"]);
    const there = client.namespace("elsewhere");
    await there.queue("in").send("job");
    const [job] = await there.queue("in").receive();
    const lock = await there.locks.acquire("one");
    assert.ok(job);
    await refused(client.transaction({ do: [{ ack: job }] }), "INVALID_FIELD");
    await refused(client.transaction({ do: [{ release: lock }] }), "INVALID_FIELD");
    assert.equal(lock.signal.aborted, false);
    await refused(
      client.transaction({
        do: [
          { put: "r/a", value: "1" },
          { put: "r/a", value: "2" },
        ],
      }),
      "DUPLICATE_KEY",
    );
    await refused(
      client.transaction({
        do: [
          { put: "r/a", value: "1" },
          { put: "r/b", value: "2", ifExists: true },
        ],
      }),
      "KEY_NOT_FOUND",
    );
    assert.equal(await client.kv.get("r/a"), undefined);
    await there.transaction({ do: [{ ack: job }, { release: lock }] });
    assert.ok(lock.signal.aborted);
  });
});
