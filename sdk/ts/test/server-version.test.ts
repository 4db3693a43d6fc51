import assert from "node:assert/strict";
import { it } from "node:test";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { createClient } from "@flotilla/client";
import { Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import { KVService, type Operation } from "../dist/gen/flotilla/v1/kv_pb.js";
import { QueueService } from "../dist/gen/flotilla/v1/queue_pb.js";

const tooOld = { reason: "UNIMPLEMENTED", message: /needs a server of 0\.5\.0 or later/, outcomeUnknown: false };

/** Connects to a server that rejects every operation, and blames the field that `invalidField` returns. */
function rejecting(invalidField: (operation: Operation["operation"]) => string) {
  const received: Operation["operation"][] = [];
  const reject = ({ id, operation }: Operation) => {
    received.push(operation);
    const info = { reason: Reason.INVALID_FIELD, metadata: { field: invalidField(operation) } };
    return { id, result: { case: "error" as const, value: { code: Code.InvalidArgument, message: "invalid", info } } };
  };
  const transport = createRouterTransport(({ service }) => {
    service(KVService, { batch: ({ operations }) => ({ results: operations.map(reject) }) });
  });
  return { client: createClient({ transport, serverless: true }), received };
}

/** Responds as 0.4.0 does, which knows neither the newer calls nor the newer fields of writes. */
const oldServer = () =>
  rejecting((operation) => (operation.case === "call" ? "call" : operation.case === "txn" ? "compare[0].target" : "key"));

it("names the required version if an old server rejects a call", async (t) => {
  const { client } = oldServer();
  t.after(() => client.close());
  await assert.rejects(client.kv.put("a", "", { ttlMs: 1000 }), tooOld);
  await assert.rejects(client.kv.getWithTtl("a"), tooOld);
  await assert.rejects(client.transaction({ if: [{ key: "a", number: 1 }] }), tooOld);
  await assert.rejects(client.queue("q").job(1n), { message: tooOld.message });
});

it("does not send a setting that an old server would ignore", async (t) => {
  const { client, received } = oldServer();
  t.after(() => client.close());
  await assert.rejects(client.queue("q").set({ jobRetentionMs: 60_000 }), tooOld);
  await assert.rejects(client.queue("q").send("", { uniqueKey: "k", replace: true }), tooOld);
  await assert.rejects(client.queue("q").peekDelayed(), tooOld);
  await assert.rejects(client.tenant.createApiKey({ allowList: ["192.0.2.1"] }), tooOld);
  assert.ok(received.every((operation) => operation.case === "call" && operation.value.typeUrl.endsWith("GetWithTTLRequest")));
});

it("names the required version if an old server rejects a JSON field", async (t) => {
  const batch = () => Promise.reject(new ConnectError('unmarshal message: unknown field "ttl"', Code.InvalidArgument));
  const client = createClient({ transport: createRouterTransport(({ service }) => void service(KVService, { batch })), serverless: true });
  t.after(() => client.close());
  await assert.rejects(client.kv.put("a", "", { ttlMs: 1000 }), tooOld);
});

it("checks a supported server once, and keeps its errors", async (t) => {
  const { client, received } = rejecting(() => "key");
  t.after(() => client.close());
  for (let i = 0; i < 3; i++) {
    await assert.rejects(client.kv.put("", "", { ttlMs: 1000 }), { reason: "INVALID_FIELD" });
  }
  assert.equal(received.length, 4);
});

it("does not send a time limit or a redrive's source to a server that would ignore them", async (t) => {
  const transport = createRouterTransport(({ service }) => service(QueueService, { setQueue: () => ({}), redriveMessages: () => ({}) }));
  const client = createClient({ transport, serverless: true });
  t.after(() => client.close());
  await assert.rejects(client.queue("q").set({ attemptTimeoutMs: 1000 }), { reason: "UNIMPLEMENTED", message: /time limit/ });
  await assert.rejects(client.queue("q").redrive({ source: "a" }), { reason: "UNIMPLEMENTED", message: /redrive by source/ });
});
