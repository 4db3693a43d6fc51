// Tests of time limits, snoozes and conditional changes. sdk/scenarios/jobs/control.txt covers the individual calls.
import assert from "node:assert/strict";
import { it } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { createClient, type FlotillaError, snooze } from "@flotilla/client";
import { QueueService } from "../dist/gen/flotilla/v1/queue_pb.js";
import { client } from "./node.js";
import { all, refused } from "./refused.js";
import { eventually, patienceMs } from "./timing.js";

const hourMs = 3_600_000;
const oneAttempt = { jobRetentionMs: hourMs, deliveriesMax: 1, deadLetterQueue: "dead" };

it("aborts a handler at the time limit, and reports it if it keeps running", async (t) => {
  const queue = client.queue("limited");
  await queue.set({ ...oneAttempt, attemptTimeoutMs: 1000 });
  const hung = await queue.send("hung");
  const [events, end] = [[] as string[], new AbortController()];
  let release = () => {};
  const stuck = new Promise<void>((resolve) => {
    release = resolve;
  });
  const running = queue.consume(
    async (message, signal) => {
      if (message.id === hung.id) {
        signal.addEventListener("abort", () => events.push(`aborted: ${signal.reason.reason}`));
        await stuck;
        signal.throwIfAborted();
      }
    },
    { concurrency: 1, visibilityMs: hourMs, signal: end.signal, onError: (error) => events.push((error as FlotillaError).reason) },
  );
  t.after(() => {
    release();
    end.abort();
    return running;
  });
  await eventually(() => events.length > 0);
  const next = await queue.send("next");
  await eventually(() => events.length > 1);
  await assert.rejects(queue.waitJob(hung), { reason: "JOB_DEAD", message: /time limit/ });
  assert.equal((await queue.job(next))?.state, "ready", "the handler keeps its slot");
  release();
  await eventually(() => events.length > 2);
  assert.deepEqual(events.slice(0, 3), ["aborted: ATTEMPT_TIMED_OUT", "HANDLER_STUCK", "ATTEMPT_TIMED_OUT"]);
});

it("snoozes a job without using an attempt or reporting a failure", async (t) => {
  assert.throws(() => snooze(13 * hourMs), { reason: "INVALID_FIELD", message: /12 h/ });
  const queue = client.queue("snoozed");
  await queue.set(oneAttempt);
  const sent = await queue.send("later");
  const [errors, end] = [[] as unknown[], new AbortController()];
  const options = { visibilityMs: hourMs, signal: end.signal, onError: (error: unknown) => errors.push(error) };
  const running = queue.consume(() => Promise.reject(snooze(hourMs)), options);
  t.after(() => {
    end.abort();
    return running;
  });
  await eventually(async () => !["ready", "running"].includes((await queue.job(sent))?.state ?? ""));
  const job = await queue.job(sent);
  assert.deepEqual([job?.state, job?.attempts, job?.failures, errors], ["delayed", 0, [], []]);
  assert.ok(Number(job?.dueAt) - Number(job?.sentAt) > hourMs - 60_000);
});

it("ends a pause and changes limits only if they are as expected", async () => {
  const queue = client.queue("conditional");
  const { id } = await queue.pause({ group: "" });
  assert.equal((await queue.get()).pause, undefined, "the empty group is not the whole queue");
  await refused(queue.unpause({ group: "", ifPause: id + 1n }), "VERSION_MISMATCH");
  assert.equal(await queue.unpause({ group: "", ifPause: id }), true);
  await queue.setGroupLimits("a", { inFlightMax: 1 }, { ifLimits: {} });
  await refused(queue.setGroupLimits("a", { inFlightMax: 2 }, { ifLimits: {} }), "VERSION_MISMATCH");
});

it("continues paging after an empty page and after the empty group", async () => {
  const transport = createRouterTransport(({ service }) =>
    service(QueueService, {
      redriveMessages: ({ pageToken }) => (pageToken ? { moved: 2 } : { more: true, nextPageToken: "next" }),
      listGroups: ({ after }) => (after === undefined ? { groups: [{}], more: true } : { groups: [{ name: "a" }] }),
    }),
  );
  using paging = createClient({ transport, serverless: true, timeoutMs: patienceMs });
  assert.equal(await paging.queue("dead").redrive({ source: "jobs" }), 2);
  const names = (await all(paging.queue("dead").overriddenGroups())).map(({ name }) => name);
  assert.deepEqual(names, ["", "a"]);
});
