import assert from "node:assert/strict";
import { describe, it, type TestContext } from "node:test";
import type { Transport } from "@connectrpc/connect";
import { createClient, type ErrorDetails, FlotillaError } from "@flotilla/client";
import { createMemoryClient } from "@flotilla/client/testing";
import { Denials } from "../dist/denials.js";
import { Server } from "../dist/memory/server.js";
import { client } from "./node.js";
import { refused } from "./refused.js";

const hourMs = 3_600_000;
const hourly = { rate: 1, periodMs: hourMs };

for (const [where, open] of Object.entries({ "on a node": () => client, "in memory": createMemoryClient })) {
  describe(`a rate limiter ${where}`, () => {
    it("allows exactly as many concurrent checks as the burst size", async () => {
      const limiter = open().rateLimiter({ ...hourly, burst: 7 });
      const results = await Promise.all(Array.from({ length: 30 }, () => limiter.check("burst")));
      assert.equal(results.filter(({ allowed }) => allowed).length, 7);
    });

    it("deduplicates an allowed check by request ID, but evaluates a denied check again", async () => {
      const ns = open();
      const limiter = ns.rateLimiter(hourly);
      const check = async (requestId: string) => (await limiter.check("ids", 1, { requestId })).allowed;
      const guard = async (id: string) => (await ns.transaction({ if: [limiter.condition("ids")], requestId: `txn ${id}` })).succeeded;
      for (const call of [check, guard]) {
        await limiter.reset("ids");
        assert.deepEqual(
          [await call("a"), (await limiter.check("ids")).allowed, await call("b"), await call("a")],
          [true, false, false, true],
        );
        await limiter.reset("ids");
        assert.ok(await call("b"));
      }
    });

    it("takes no tokens for a transaction that does not commit", async () => {
      const ns = open();
      const limiter = ns.rateLimiter(hourly);
      const limit = limiter.condition("txn");
      await refused(ns.transaction({ if: [limit], do: [{ put: "missing", value: "", ifExists: true }] }), "KEY_NOT_FOUND");
      await refused(ns.transaction({ if: [limit, limit] }), "INVALID_FIELD");
      const { succeeded, rateLimits } = await ns.transaction({ if: [{ key: "missing", number: 1 }, limit] });
      assert.deepEqual([succeeded, rateLimits], [false, [{ allowed: true, remaining: 1, retryAfterMs: 0, resetAfterMs: 0 }]]);
      assert.ok((await limiter.check("txn")).allowed);
    });

    it("still counts the tokens already used after the limit changes", async () => {
      const ns = open();
      await ns.rateLimiter({ ...hourly, burst: 3 }).check("plan", 3);
      assert.equal((await ns.rateLimiter({ ...hourly, rate: 10 }).check("plan")).remaining, 6);
    });
  });
}

it("refills an in-memory bucket when the clock advances", async () => {
  const memory = createMemoryClient();
  memory.advance(0);
  const limiter = memory.rateLimiter({ rate: 3 });
  await limiter.check("a", 3);
  assert.deepEqual(await limiter.check("a"), { allowed: false, remaining: 0, retryAfterMs: 334, resetAfterMs: 1000 });
  memory.advance(333);
  assert.equal((await limiter.check("a")).allowed, false);
  memory.advance(1);
  assert.ok((await limiter.check("a")).allowed);
});

/** Returns an ordinary client of a server whose clock is frozen. `respond` runs before each response is delivered. */
function intercepted(t: TestContext) {
  const server = new Server();
  server.clock.advance(0);
  const { unary, stream } = server.transport();
  const respond = t.mock.fn(async (): Promise<void> => {});
  const transport: Transport = { stream, unary: (...args) => unary(...args).finally(respond) };
  const own = createClient({ transport, serverless: true, timeoutMs: hourMs });
  t.after(() => own.close());
  return { own, respond: respond.mock };
}

describe("a cached denial", () => {
  it("reports a decreasing retry delay, and expires after a second or at the retry time", async (t) => {
    let now = 0;
    t.mock.method(performance, "now", () => now);
    for (const periodMs of [400, hourMs]) {
      const { own, respond } = intercepted(t);
      const check = (cost: number) => own.rateLimiter({ rate: 1, periodMs, burst: 3 }).check("a", cost);
      await check(3);
      await check(1);
      const ageMs = Math.min(periodMs, 1000) - 1;
      now += ageMs;
      assert.deepEqual(await check(2), {
        allowed: false,
        remaining: 0,
        retryAfterMs: 2 * periodMs - ageMs,
        resetAfterMs: 3 * periodMs - ageMs,
      });
      assert.equal(respond.callCount(), 2);
      now++;
      await check(1);
      assert.equal(respond.callCount(), 3);
    }
  });

  it("is not reused for another namespace or another rate limit", async (t) => {
    const { own } = intercepted(t);
    await own.tenant.createNamespaces(["other"]);
    await own.rateLimiter(hourly).check("a");
    await own.rateLimiter(hourly).check("a");
    assert.ok((await own.namespace("other").rateLimiter(hourly).check("a")).allowed);
    assert.ok((await own.rateLimiter({ ...hourly, burst: 2 }).check("a")).allowed);
  });

  it("is not stored after a concurrent reset", async (t) => {
    const { own, respond } = intercepted(t);
    const limiter = own.rateLimiter(hourly);
    await limiter.check("a");
    respond.mockImplementationOnce(() => limiter.reset("a"));
    assert.equal((await limiter.check("a")).allowed, false);
    assert.ok((await limiter.check("a")).allowed);
  });

  it("is evicted when the cache is full", async (t) => {
    t.mock.method(performance, "now", () => 0);
    const denials = new Denials(2);
    let sent = "";
    for (const name of "abcbca") {
      await denials.check("default", { ...hourly, name, burst: 1, cost: 1 }, async () => {
        sent += name;
        return { allowed: false, remaining: 0, retryAfterMs: hourMs, resetAfterMs: hourMs };
      });
    }
    assert.equal(sent, "abca");
  });
});

describe("failing open", () => {
  it("does not wait for the client's timeout, and does not hide invalid arguments", async (t) => {
    const { own, respond } = intercepted(t);
    respond.mockImplementation(() => new Promise(() => {}));
    const limiter = own.rateLimiter({ ...hourly, failOpen: true });
    const { allowed, failedOpen } = await limiter.check("a");
    assert.deepEqual([allowed, failedOpen?.reason], [true, "TIMEOUT"]);
    await refused(own.rateLimiter(hourly).check("a", 1, { timeoutMs: 1 }), "TIMEOUT");
    await refused(limiter.check("a", 1, { timeoutMs: 1, fence: { lock: "l", token: 1n } }), "TIMEOUT");
    await refused(limiter.check(""), "INVALID_FIELD");
    for (const cost of [0, -1, 0.5, 2]) {
      await refused(limiter.check("a", cost), "INVALID_FIELD");
    }
  });

  it("denies a throttled check, also if a retry then finds the cluster unavailable", async (t) => {
    const { own, respond } = intercepted(t);
    const throttle = (retryAfter: number) => () =>
      Promise.reject(new FlotillaError("", { reason: "QUOTA_EXCEEDED", metadata: { limit: "requests_per_second" }, retryAfter }));
    respond.mockImplementation(() => Promise.reject(new FlotillaError("", { reason: "NOT_LEADER", retryAfter: hourMs })));
    for (const retryAfter of [hourMs, 1]) {
      respond.mockImplementationOnce(throttle(retryAfter));
      const result = await own.rateLimiter({ ...hourly, failOpen: true }).check("a", 1, { timeoutMs: hourMs });
      assert.deepEqual([result.allowed, result.throttled?.reason, result.retryAfterMs], [false, "QUOTA_EXCEEDED", retryAfter]);
    }
  });

  it("does not cover a bucket that is known to be empty", async (t) => {
    let now = 0;
    t.mock.method(performance, "now", () => now);
    const { own, respond } = intercepted(t);
    const check = async () => (await own.rateLimiter({ ...hourly, failOpen: true }).check("a", 1, { timeoutMs: hourMs })).allowed;
    assert.deepEqual([await check(), await check()], [true, false]);
    respond.mockImplementation(() => Promise.reject(new FlotillaError("", { reason: "NOT_LEADER", retryAfter: hourMs })));
    now = hourMs - 1;
    assert.equal(await check(), false);
    now = hourMs;
    assert.equal(await check(), true);
  });

  const cases: [ErrorDetails, boolean][] = [
    [{ reason: "NOT_LEADER" }, true],
    [{ reason: "QUOTA_EXCEEDED", metadata: { limit: "rate_limit_buckets_max" } }, false],
    [{ reason: "QUOTA_EXCEEDED", metadata: { limit: "failed_logins_per_minute" } }, false],
    [{ reason: "PERMISSION_DENIED" }, false],
    [{ reason: "UNIMPLEMENTED" }, false],
    [{ reason: "UNREACHABLE", final: true }, false],
  ];
  for (const [details, opens] of cases) {
    it(`${opens ? "covers" : "does not cover"} ${JSON.stringify(details)}`, async (t) => {
      const { own, respond } = intercepted(t);
      respond.mockImplementation(() => Promise.reject(new FlotillaError("rejected", { ...details, retryAfter: hourMs })));
      const check = own.rateLimiter({ ...hourly, failOpen: true }).check("a", 1, { timeoutMs: hourMs });
      await (opens ? check.then(({ failedOpen }) => assert.equal(failedOpen?.reason, details.reason)) : refused(check, details.reason));
    });
  }
});
