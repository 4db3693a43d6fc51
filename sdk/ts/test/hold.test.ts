import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, it } from "node:test";
import { promisify } from "node:util";
import { createMemoryClient } from "@flotilla/client/testing";
import { client, node } from "./node.js";
import { all, refused } from "./refused.js";
import { Relay } from "./relay.js";
import { eventually } from "./timing.js";

function ended(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => (signal.aborted ? resolve() : signal.addEventListener("abort", () => resolve(), { once: true })));
}

/** waiters waits until a lock has the given number of waiters. */
async function waiters(name: string, count: number, ns = client.namespace("default")) {
  for (;;) {
    const info = await ns.locks.get(name);
    if (info.waiters === count) {
      return info;
    }
  }
}

describe("a lock", () => {
  it("can be attached to an existing lease", async () => {
    const lease = await client.leases.hold(60_000);
    const lock = await client.locks.acquire("with", { lease });
    assert.equal((await client.locks.get("with")).holders[0]?.lease, lease.id);
    await lock.release();
    assert.equal(lease.signal.aborted, false, "releasing a lock must not revoke the caller's lease");
    assert.equal((await client.locks.get("with")).holderCount, 0);
    const again = await client.locks.tryAcquire("with", { lease });
    await lease.release();
    await ended(again.signal);
    assert.equal((await client.locks.get("with")).holderCount, 0);
    await refused(client.locks.tryAcquire("with", { lease }), "LEASE_NOT_FOUND");
    await refused(client.locks.acquire("with", { lease }), "LEASE_NOT_FOUND");
  });

  it("removes a waiter that gives up, but does not revoke that waiter's lease", async () => {
    const lock = await client.locks.acquire("left");
    const lease = await client.leases.hold(60_000);
    const controller = new AbortController();
    const waiting = client.locks.acquire("left", { lease, signal: controller.signal });
    await waiters("left", 1);
    controller.abort(new Error("enough"));
    await assert.rejects(waiting, /enough/);
    assert.equal((await client.locks.get("left")).waiters, 0);
    assert.equal(lease.signal.aborted, false);
    await lease.release();
    await lock.release();
  });

  it("reports a lostBy time that is noticeMs milliseconds before it expires", async () => {
    const before = Date.now();
    const lock = await client.locks.acquire("noticed", { ttlMs: 60_000, noticeMs: 20_000 });
    const left = lock.lostBy.getTime() - before;
    assert.ok(left >= 39_000 && left <= 40_000 + (Date.now() - before), `${left} ms`);
    await lock.release();
    await refused(client.locks.acquire("noticed", { ttlMs: 60_000, noticeMs: 30_001 }), "INVALID_FIELD");
    await refused(client.locks.acquire("noticed", { noticeMs: -1 }), "INVALID_FIELD");
    const lease = await client.leases.hold(60_000);
    assert.ok(lease.lostBy.getTime() > before + 59_000);
    await lease.release();
  });

  it("can be force-released", async () => {
    const lock = await client.locks.acquire("forced");
    const next = client.locks.acquire("forced");
    await waiters("forced", 1);
    const last = refused(client.locks.acquire("forced"), "FENCING_TOKEN_STALE");
    const { holders, line } = await waiters("forced", 2);
    assert.deepEqual(
      holders.map(({ token }) => token),
      [lock.token],
    );
    assert.ok((holders[0]?.since?.getTime() ?? 0) > Date.now() - 60_000);
    const [, behind] = line;
    assert.ok(behind);
    assert.deepEqual(
      (await client.locks.forceRelease("forced", { token: behind.token })).map(({ token }) => token),
      [behind.token],
    );
    assert.deepEqual(
      (await client.locks.forceRelease("forced")).map(({ token }) => token),
      [lock.token],
    );
    await refused(client.kv.put("a", "late", { fence: lock.fence }), "FENCING_TOKEN_STALE");
    await client.kv.put("a", "in time", { fence: (await next).fence });
    await (await next).release();
    await last; // an evicted waiter does not rejoin the wait queue
    assert.deepEqual(await client.locks.forceRelease("forced"), []);
  });

  it("reports a forced release immediately, and only to the affected holder", async () => {
    const memory = createMemoryClient();
    const relay = await Relay.start(node.url);
    const far = node.client(relay.url);
    for (const one of [client, far, memory]) {
      const options = { permits: 3, ttlMs: 600_000 };
      const held = [await one.locks.acquire("apart", options), await one.locks.acquire("apart", options)] as const;
      const leads = await one.elections.campaign("leads", "me", { ttlMs: 600_000 });
      for (const claim of [held[0], leads]) {
        await one.locks.forceRelease(claim.name, { token: claim.token });
        await ended(claim.signal);
        assert.equal(claim.lost?.reason, "LEASE_NOT_FOUND");
        relay.cut(); // a dropped connection must not make the client lose its remaining locks
      }
      await one.transaction({ do: [{ release: held[1] }] });
      assert.equal(held[1].lost, undefined, "a released lock must not be reported as lost");
    }
    far.close();
    await relay.stop();
  });

  it("is promptly reported as lost after a forced release, even if the holder's connection was interrupted earlier", {
    timeout: 100_000,
  }, async (t) => {
    const relay = await Relay.start(node.url);
    const far = node.client(relay.url);
    t.after(async () => {
      far.close();
      await relay.stop();
    });
    const held = await far.locks.acquire("cut off", { ttlMs: 3_600_000 });
    const second = async () => {
      const { revision } = await client.kv.put("a second", "", { ttlMs: 1000 });
      for await (const _ of client.kv.watch("a second", { from: revision + 1n })) {
        break;
      }
    };
    relay.refusing = true; // the stream ends without a response, as behind a buffering proxy
    relay.cut();
    await second();
    relay.refusing = false;
    await far.kv.get("a second");
    await second(); // the client fell back to a unary call, and found the lock held
    await client.locks.forceRelease(held.name);
    await ended(held.signal);
    assert.equal(held.lost?.reason, "LEASE_NOT_FOUND");
  });

  it("does not prevent the process from exiting", async () => {
    const program = `
      import { createClient } from "@flotilla/client";
      const client = createClient(${JSON.stringify({ url: node.url, apiKey: node.apiKey })});
      await client.locks.acquire("kept", { ttlMs: 600_000 });
      const lost = await client.locks.acquire("taken", { ttlMs: 600_000 });
      await client.locks.forceRelease("taken");
      const busy = setInterval(() => lost.signal.aborted && clearInterval(busy), 20);`;
    await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { timeout: 60_000 });
  });

  it("requeues a waiter that has lost its position in the wait queue", async () => {
    await client.tenant.createNamespaces(["lines"]);
    const ns = client.namespace("lines");
    const lock = await ns.locks.acquire("one");
    const next = ns.locks.acquire("one", { ttlMs: 60_000 });
    const { line } = await waiters("one", 1, ns);
    await ns.leases.revoke(line[0]?.lease ?? 0n);
    for (let info = await ns.locks.get("one"); info.line[0]?.lease === undefined;) {
      info = await ns.locks.get("one");
    }
    await lock.release();
    assert.ok((await next).token > (line[0]?.token ?? 0n));
    await (await next).release();
  });

  it("stays locked for the atLeastMs duration, even if it is released earlier", async () => {
    await client.locks.run("long", async () => {}, { atLeastMs: 600_000, ttlMs: 600_000 });
    await refused(client.locks.tryAcquire("long"), "LOCK_HELD");
    const began = performance.now();
    await client.locks.run("short", async () => {}, { atLeastMs: 1500, ttlMs: 60_000 });
    const next = await client.locks.acquire("short");
    assert.ok(performance.now() - began >= 1500, "the lock must stay held for atLeastMs");
    assert.ok(performance.now() - began < 30_000, "the lock must be free before its full TTL has passed");
    await next.release();
    const long = await client.locks.acquire("short", { atLeastMs: 1 });
    const acquired = performance.now();
    await eventually(() => performance.now() > acquired + 1);
    await long.release();
    await (await client.locks.tryAcquire("short")).release();
  });

  it("rejects an atLeastMs duration that its lease cannot guarantee", async () => {
    const lease = await client.leases.hold(60_000);
    for (const [message, options] of [
      [/cannot be negative/, { atLeastMs: -1 }],
      [/\(15000\): set ttlMs to at least 60000/, { atLeastMs: 60_000 }],
      [/omit the lease option/, { atLeastMs: 1, lease }],
    ] as const) {
      await refused(client.locks.acquire("wrong", options), "INVALID_FIELD");
      await assert.rejects(client.locks.tryAcquire("wrong", options), message);
    }
    await (await client.locks.tryAcquire("wrong")).release();
    await lease.release();
  });

  it("admits the configured number of holders as a semaphore", async () => {
    const first = await client.locks.acquire("counted", { permits: 2 });
    const second = await client.locks.acquire("counted", { permits: 2 });
    await refused(client.locks.tryAcquire("counted", { permits: 2 }), "LOCK_HELD");
    await refused(client.locks.tryAcquire("counted", { permits: 3 }), "LOCK_DIFFERS");
    const [found] = await all(client.locks.list({ prefix: "counted" }));
    assert.deepEqual([found?.permits, found?.holderCount, found?.election], [2, 2, false]);
    await first.release();
    await second.release();
    await refused(client.locks.tryAcquire("counted", { permits: 1001 }), "INVALID_FIELD");
  });
});

describe("a lease", () => {
  it("is granted once per request ID, and cannot take the ID of an existing lease", async () => {
    const named = { id: 77n, requestId: "begin-77" };
    const lease = await client.leases.hold(60_000, named);
    assert.equal((await client.leases.grant(60_000, named)).id, 77n);
    await refused(client.leases.hold(60_000, { id: 77n }), "LEASE_EXISTS");
    await client.kv.put("leased", "1", { lease: lease.id });
    assert.equal((await client.leases.revoke(77n)).deleted, 1n);
    await refused(lease.release(), "LEASE_NOT_FOUND");
  });
});

describe("an election", () => {
  it("supports campaigning without waiting", async () => {
    const leadership = await client.elections.tryCampaign("boss", "a");
    await refused(client.elections.tryCampaign("boss", "b"), "LOCK_HELD");
    const leader = await client.elections.leader("boss");
    assert.deepEqual([leader?.text, leader?.token], ["a", leadership.token]);
    assert.ok((leader?.since?.getTime() ?? 0) > Date.now() - 60_000);
    assert.ok(leadership.lostBy.getTime() > Date.now());
    await leadership.release();
  });
});
