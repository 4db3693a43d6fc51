import assert from "node:assert/strict";
import { it } from "node:test";
import { FlotillaError } from "@flotilla/client";
import { Health } from "../dist/health.js";
import { RetryLoop } from "../dist/retry-loop.js";
import { pause } from "../dist/time.js";

it("stops waiting to retry once the client is closed", { timeout: 10_000 }, async () => {
  const closed = new AbortController();
  const retryLoop = new RetryLoop(new Health(closed.signal, async () => undefined), true);
  const waits = retryLoop.backOff(new FlotillaError("later", { reason: "QUOTA_EXCEEDED", retryAfter: 60_000 }));
  closed.abort();
  await waits;
});

it("can pause indefinitely, until its signal is aborted", async () => {
  const ended = new AbortController();
  let over = false;
  const waits = pause(Number.POSITIVE_INFINITY, ended.signal).then(() => {
    over = true;
  });
  await pause(20);
  assert.equal(over, false);
  ended.abort();
  await waits;
});

it("throws the abort reason if its signal is aborted between two attempts", async () => {
  const [ended, reason] = [new AbortController(), new Error("no longer needed")];
  const retryLoop = new RetryLoop(new Health(new AbortController().signal, async () => undefined), true);
  let attempts = 0;
  const persisting = retryLoop.retry(ended.signal, async () => {
    if (attempts++ === 0) {
      setImmediate(() => ended.abort(reason));
      throw new FlotillaError("later", { reason: "NOT_LEADER", retryAfter: 60_000 });
    }
  });
  await assert.rejects(persisting, reason);
  assert.equal(attempts, 1);
});

it("does not report an outage shorter than a second, regardless of probe timing", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const [unreachable, reported] = [new FlotillaError("refused", { reason: "UNREACHABLE" }), t.mock.fn()];
  const probe = async () => (Date.now() < 790 ? unreachable : undefined);
  for (let client = 0; client < 50; client++) {
    new Health(new AbortController().signal, probe, reported).attempted(unreachable);
  }
  while (Date.now() < 2000) {
    t.mock.timers.tick(10);
    await new Promise(setImmediate);
  }
  assert.equal(reported.mock.callCount(), 0);
});
