import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { AccessError, createClient, LostError, type Partition, permanent } from "@flotilla/client";
import { createMemoryClient, DevNode } from "@flotilla/client/testing";
import { Gate } from "./gate.js";
import { client, node } from "./node.js";
import { flags } from "./server.js";
import { eventually, shortTtlMs } from "./timing.js";

describe("a work group", () => {
  it("divides partitions among workers, with one owner per partition", async () => {
    const owners = new Map<number, string>();
    const worker = (name: string, signal: AbortSignal) =>
      client.workGroups.run(
        "indexers",
        async (partition: Partition, stopped) => {
          assert.equal(owners.get(partition.number), undefined);
          owners.set(partition.number, name);
          await client.kv.put(`p/${partition.number}`, name, { fence: partition.fence });
          await new Promise((resolve) => (stopped.aborted ? resolve(0) : stopped.addEventListener("abort", resolve)));
          owners.delete(partition.number);
        },
        { partitions: 8, worker: name, signal },
      );
    const shares = () => ["a", "b"].map((name) => [...owners.values()].filter((owner) => owner === name).length);
    const settled = (...wanted: number[]) => eventually(() => String(shares()) === String(wanted));
    const first = new AbortController();
    const second = new AbortController();
    const a = worker("a", first.signal);
    await settled(8, 0);
    const b = worker("b", second.signal);
    await settled(4, 4);
    assert.deepEqual((await client.workGroups.get("indexers")).map(({ name, partitions }) => [name, partitions.length]).toSorted(), [
      ["a", 4],
      ["b", 4],
    ]);
    first.abort();
    await a;
    await settled(0, 8);
    second.abort();
    await b;
    assert.equal(await client.workGroups.delete("indexers"), true);
  });

  it("keeps its workers running when the group stops requiring progress reports", { timeout: 60_000 }, async () => {
    const gate = new Gate(node);
    const { workGroups } = gate.client;
    const ended = new AbortController();
    const calls: string[] = [];
    const work = async ({ group, progress }: Partition, signal: AbortSignal) => {
      calls.push(group);
      const working = setInterval(progress, 100);
      await new Promise((resolve) => (signal.aborted ? resolve(0) : signal.addEventListener("abort", resolve)));
      clearInterval(working);
    };
    const groups = ["progress/asked", "progress/changed"];
    const asked = { partitions: 1, progressWithinMs: 2 * shortTtlMs }; // ReportProgress times out after an eighth of this
    await Promise.all(groups.map((group) => workGroups.set(group, asked)));
    const running = Promise.all(groups.map((group) => workGroups.run(group, work, { signal: ended.signal })));
    const reports = (count: number) => gate.until("ReportProgress", (gate.answered.get("ReportProgress") ?? 0) + count, gate.answered);
    await reports(4);
    const known = gate.answered.get("AwaitAssignment") ?? 0;
    await workGroups.set("progress/changed", { partitions: 1 });
    await gate.until("AwaitAssignment", known + 1, gate.answered);
    await reports(4); // let time pass, measured in progress reports from the unchanged group
    assert.deepEqual(calls.toSorted(), groups);
    ended.abort();
    await running;
    gate.client.close();
  });

  it("retries a failed partition without affecting the others, unless the error is permanent", async () => {
    const calls = [0, 0, 0];
    const failures: string[] = [];
    const rested: number[] = [];
    const stopped: number[] = [];
    const work = async ({ number }: Partition, signal: AbortSignal) => {
      const call = (calls[number] ?? 0) + 1;
      calls[number] = call;
      if (number === 1 && call === 4) {
        throw permanent(new Error("no disk"));
      }
      if (number === 1) {
        throw new Error(`failure ${call}`);
      }
      await new Promise((resolve) => (signal.aborted ? resolve(0) : signal.addEventListener("abort", resolve)));
      stopped.push(number, failures.length);
    };
    const running = client.workGroups.run("failing", work, {
      partitions: 3,
      backoffMs: (count) => {
        rested.push(count);
        return 1;
      },
      onError: (error, { number }) => {
        failures.push(`${number}: ${error}`);
        throw new Error("a callback that fails changes nothing");
      },
    });
    await assert.rejects(running, /no disk/);
    assert.deepEqual(calls, [1, 4, 1]);
    assert.deepEqual(failures, ["1: Error: failure 1", "1: Error: failure 2", "1: Error: failure 3"]);
    assert.deepEqual(rested, [1, 2, 3]);
    assert.deepEqual(stopped.toSorted(), [0, 2, 3, 3], "the other partitions must stop only after the permanent failure");
  });

  it("doubles the backoff of a failing partition, up to five minutes", async (t) => {
    using memory = createMemoryClient();
    memory.advance(0);
    t.mock.method(Math, "random", () => 0); // selects the minimum backoff, which is half of the maximum
    const pauses: number[] = [];
    // The first timer after a failure is the backoff. Record its delay, and fire it immediately.
    const onError = () => {
      const timers = t.mock.method(globalThis, "setTimeout", (run: () => void, ms: number) => {
        timers.mock.restore();
        pauses.push(ms);
        return setTimeout(run, 0);
      });
    };
    const fail = async () => {
      throw pauses.length < 11 ? new Error("again") : permanent(new Error("enough"));
    };
    await assert.rejects(memory.workGroups.run("resting", fail, { partitions: 1, onError }), /enough/);
    assert.deepEqual(pauses, [500, 1000, 2000, 4000, 8000, 16_000, 32_000, 64_000, 128_000, 150_000, 150_000]);
  });
});

describe("a transaction", () => {
  it("is atomic and conditional", async () => {
    const order = {
      if: [{ key: "orders/7", exists: false }],
      do: [
        { put: "orders/7", value: "placed" },
        { send: "to-ship", body: "7" },
      ],
      else: [{ get: "orders/7" }],
    };
    assert.equal((await client.transaction(order)).succeeded, true);
    const again = await client.transaction(order);
    assert.equal(again.succeeded, false);
    assert.equal(again.read[0]?.[0]?.text(), "placed");
    const [message] = await client.queue("to-ship").receive();
    assert.ok(message);
    const shipped = {
      do: [
        { put: "orders/7", value: "shipped" },
        { ack: message, queue: "to-ship" },
      ],
    };
    await client.transaction(shipped);
    await assert.rejects(client.transaction(shipped), LostError);
    const lock = await client.locks.acquire("books");
    await client.transaction({ if: [{ key: "orders/7", value: "shipped" }], do: [{ release: lock }, { range: { prefix: "orders/" } }] });
    await assert.rejects(client.kv.put("books", "1", { fence: lock.fence }), LostError);
  });
});

describe("a tenant", () => {
  it("manages namespaces, and creates API keys and tokens with restricted permissions", async () => {
    await using node = await DevNode.start({ flags }); // not the shared node, because this test deletes a namespace
    using client = node.client();
    await client.tenant.createNamespaces(["staging"]);
    await client.namespace("staging").kv.put("a", "1");
    const names = [];
    for await (const name of client.tenant.namespaces()) {
      names.push(name);
    }
    assert.deepEqual(names, ["default", "staging"]);
    const { id, secret } = await client.tenant.createApiKey({ permissions: [{ actions: ["read"], namespace: "staging" }] });
    const reader = createClient({ url: node.url, apiKey: secret, namespace: "staging" });
    assert.equal((await reader.kv.get("a"))?.text(), "1");
    await assert.rejects(reader.kv.put("a", "2"), AccessError);
    const { token } = await client.tenant.token({ ttlMs: 60_000, permissions: [{ actions: ["read", "watch"], prefix: "page/" }] });
    let asked = 0;
    const page = createClient({
      url: node.url,
      tokenProvider: async () => {
        asked++;
        return token;
      },
    });
    assert.equal(await page.kv.get("page/a"), undefined);
    await assert.rejects(page.kv.get("a"), AccessError);
    assert.ok(asked > 0);
    await client.tenant.revokeApiKey(id);
    await client.tenant.deleteNamespaces(["staging"]);
    assert.equal((await client.tenant.limits()).plan, "unlimited");
    for (const other of [reader, page]) {
      other.close();
    }
  });
});
