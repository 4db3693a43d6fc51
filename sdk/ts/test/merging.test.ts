import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import { anyUnpack } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { type ClientOptions, createClient } from "@flotilla/client";
import { ErrorInfoSchema, Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import type { BatchRequest } from "../dist/gen/flotilla/v1/kv_pb.js";
import { AckMessagesRequestSchema, SendMessagesRequestSchema } from "../dist/gen/flotilla/v1/queue_pb.js";
import { node } from "./node.js";
import { eventually, patienceMs } from "./timing.js";

/**
 * observed returns a client, and the numbers of items in its send and ack requests. `faults` can lose the response to the next such
 * request, or reject each that has several items.
 */
function observed(t: TestContext, options: Pick<ClientOptions, "traceparent"> = {}) {
  const [sends, acks] = [[] as number[], [] as number[]];
  const faults = { losesNext: false, rejectsMerged: false };
  const observe: Interceptor = (next) => async (request) => {
    request.header.set("Authorization", `Bearer ${node.apiKey}`);
    const operations = request.method.name === "Batch" ? (request.message as BatchRequest).operations : [];
    const calls = operations.flatMap(({ operation }) => (operation.case === "call" ? [operation.value] : []));
    const sent = calls.flatMap((call) => anyUnpack(call, SendMessagesRequestSchema)?.messages.length ?? []);
    const acked = calls.flatMap((call) => anyUnpack(call, AckMessagesRequestSchema)?.receipts.length ?? []);
    sends.push(...sent);
    acks.push(...acked);
    if (faults.rejectsMerged && [...sent, ...acked].some((count) => count > 1)) {
      const value = { reason: Reason.QUOTA_EXCEEDED, domain: "flotilla" };
      throw new ConnectError("rejected for the test", Code.ResourceExhausted, undefined, [{ desc: ErrorInfoSchema, value }]);
    }
    const response = await next(request);
    if (faults.losesNext && sent.length + acked.length > 0) {
      faults.losesNext = false;
      throw new ConnectError("lost for the test", Code.Unavailable);
    }
    return response;
  };
  const transport = createConnectTransport({ baseUrl: node.url, httpVersion: "2", interceptors: [observe] });
  const client = createClient({ transport, timeoutMs: patienceMs, onQuotaWait: () => {}, ...options });
  t.after(() => client.close());
  return { client, sends, acks, faults };
}

const reasons = (results: PromiseSettledResult<unknown>[]) => results.map((one) => (one.status === "fulfilled" ? "ok" : one.reason.reason));

it("merges concurrent sends to a queue, in order, and applies them once if the response is lost", async (t) => {
  const { client, sends, faults } = observed(t);
  faults.losesNext = true;
  const buffer = new Uint8Array(1);
  const sending = [1, 2, 3].map((byte) => client.queue("merged").send(buffer.fill(byte)));
  const [sent] = await Promise.all([Promise.all(sending), client.queue("other").send("x")]);
  assert.deepEqual(sends.toSorted(), [1, 1, 3, 3]);
  const stored = await client.queue("merged").peek();
  assert.deepEqual(
    stored.map(({ id, body }) => [id, ...body]),
    sent.map(({ id }, i) => [id, i + 1]),
  );
});

it("splits merged sends by size", async (t) => {
  const { client, sends } = observed(t);
  await Promise.all(Array.from({ length: 5 }, () => client.queue("large").send("x".repeat(25_000))));
  assert.deepEqual(sends, [2, 2, 1]);
});

it("fails only the send that is at fault", async (t) => {
  const queue = observed(t).client.queue("faulty");
  for (const priority of [10, 1.5]) {
    const results = await Promise.allSettled([queue.send("a"), queue.send("b", { priority }), queue.send("c")]);
    assert.deepEqual(reasons(results), ["ok", "INVALID_FIELD", "ok"]);
  }
  assert.equal((await queue.get()).ready, 4n);
});

it("keeps the signal, timeout, request ID and trace context of each send", async (t) => {
  let traceparent: string | undefined;
  const { client, sends } = observed(t, { traceparent: () => traceparent });
  const queue = client.queue("options");
  const signal = AbortSignal.abort({ reason: "aborted" });
  const options = [{}, { signal }, {}, { timeoutMs: 0 }, {}, { requestId: "once" }];
  const results = await Promise.allSettled(options.map((one) => queue.send("x", one)));
  assert.deepEqual(reasons(results), ["ok", "aborted", "ok", "TIMEOUT", "ok", "ok"]);
  await queue.send("x", { requestId: "once" });
  assert.equal((await queue.get()).ready, 4n);

  traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
  sends.length = 0;
  await Promise.all([queue.send("x"), queue.send("x")]);
  assert.deepEqual(sends, [1, 1]);
});

it("merges acknowledgements, each with its own result and error", async (t) => {
  const { client, acks } = observed(t);
  const queue = client.queue("acked");
  await queue.set({ jobRetentionMs: 3_600_000 });
  await queue.sendAll(["stale", "plain", "result"]);
  const messages = await queue.receive({ max: 3 });
  await messages[0]?.nack();
  messages[2]?.setResult("42");
  assert.deepEqual(reasons(await Promise.allSettled(messages.map((message) => message.ack()))), ["RECEIPT_STALE", "ok", "ok"]);
  assert.deepEqual(acks, [3]);
  const jobs = await Promise.all(messages.map(({ id }) => queue.job(id)));
  assert.deepEqual(
    jobs.map((job) => `${job?.state} ${job?.result.length}`),
    ["ready 0", "done 0", "done 2"],
  );
});

for (const [fault, expected] of [
  ["losesNext", [3, 3]],
  ["rejectsMerged", [3, 1, 1, 1]],
] as const) {
  it(`settles the merged acknowledgements of a consumer despite the fault ${fault}`, async (t) => {
    const { client, acks, faults } = observed(t);
    const queue = client.queue(fault);
    await queue.sendAll(["a", "b", "c"]);
    faults[fault] = true;
    const stop = new AbortController();
    const errors: unknown[] = [];
    const consuming = queue.consume(() => {}, { signal: stop.signal, onError: (error) => errors.push(error) });
    await eventually(() => acks.length > 0);
    stop.abort();
    await consuming;
    assert.deepEqual({ acks, errors, inFlight: (await queue.get()).inFlight }, { acks: expected, errors: [], inFlight: 0n });
  });
}
