import assert from "node:assert/strict";
import { hostname } from "node:os";
import { basename } from "node:path";
import { describe, it } from "node:test";
import { createClient, type Lock, LockHeldError, LostError } from "@flotilla/client";
import { client, node } from "./node.js";
import { Relay } from "./relay.js";
import { eventually, shortTtlMs, throughout } from "./timing.js";

/** ended waits until a signal is aborted. */
function ended(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => (signal.aborted ? resolve() : signal.addEventListener("abort", () => resolve(), { once: true })));
}

describe("a lease", () => {
  it("keeps its keys until it is released", async () => {
    const lease = await client.leases.hold(shortTtlMs);
    await client.kv.put("worker", "here", { lease: lease.id });
    await throughout(2.5 * shortTtlMs, async () => {
      assert.equal((await client.kv.get("worker"))?.lease, lease.id, "renewals must keep the lease alive beyond its TTL");
    });
    assert.deepEqual((await client.leases.get(lease.id)).keys, ["worker"]);
    await lease.release();
    assert.equal(await client.kv.get("worker"), undefined);
    await assert.rejects(client.leases.resume(lease.id), LostError);
  });
});

describe("a lock", () => {
  it("reports its holder's credential, and its holder's process unless the holder hides it", async () => {
    using hiding = createClient({ url: node.url, apiKey: node.apiKey, hideProcess: true });
    await using _lock = await client.locks.acquire("named");
    await using _leadership = await client.elections.campaign("led", "");
    await using _hidden = await hiding.locks.acquire("hidden");
    const own = { host: hostname(), pid: process.pid, name: basename(process.argv[1] ?? "") };
    const { actor } = await client.tenant.whoAmI();
    for (const [name, expected] of Object.entries({ named: own, led: own, hidden: undefined })) {
      const [holder] = (await client.locks.get(name)).holders;
      assert.deepEqual([holder?.process, holder?.credential], [expected, actor]);
    }
  });

  it("is granted to one holder at a time, in arrival order", async () => {
    const order: number[] = [];
    let inside = 0;
    const first = await client.locks.acquire("one");
    await assert.rejects(client.locks.tryAcquire("one"), LockHeldError);
    const others: Promise<void>[] = [];
    for (let i = 0; i < 5; i++) {
      others.push(
        client.locks.run("one", async (lock) => {
          assert.equal(++inside, 1);
          await client.kv.put("order", String(i), { fence: lock.fence });
          order.push(i);
          inside--;
        }),
      );
      await eventually(async () => (await client.locks.get("one")).waiters === i + 1);
    }
    await first.release();
    await Promise.all(others);
    assert.deepEqual(order, [0, 1, 2, 3, 4]);
  });

  it("rejects fenced writes from a former holder", async () => {
    const lock = await client.locks.acquire("lost");
    await client.kv.put("a", "1", { fence: lock.fence });
    await lock.release();
    await assert.rejects(client.kv.put("a", "2", { fence: lock.fence }), LostError);
    assert.equal(lock.lost, undefined, "a released lock must not be reported as lost");
  });

  it("is reported as lost while the server is unreachable", async () => {
    const relay = await Relay.start(node.url);
    const far = node.client(relay.url);
    const lock = await far.locks.acquire("far", { ttlMs: shortTtlMs });
    const next: Promise<Lock> = client.locks.acquire("far");
    relay.lead("http://127.0.0.1:1");
    relay.cut();
    await ended(lock.signal);
    assert.ok(lock.lost instanceof LostError);
    const token = (await next).token;
    assert.ok(token > lock.token);
    await (await next).release();
    far.close();
    await relay.stop();
  });

  it("removes a waiter that gives up", async () => {
    const lock = await client.locks.acquire("busy");
    const controller = new AbortController();
    const waiting = client.locks.acquire("busy", { signal: controller.signal });
    await eventually(async () => (await client.locks.get("busy")).waiters === 1);
    controller.abort(new Error("enough"));
    await assert.rejects(waiting, /enough/);
    assert.equal((await client.locks.get("busy")).waiters, 0);
    await lock.release();
  });
});
