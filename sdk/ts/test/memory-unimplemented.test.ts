import assert from "node:assert/strict";
import { it } from "node:test";
import { create } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import { ConnectError, createClient } from "@connectrpc/connect";
import { createMemoryClient } from "@flotilla/client/testing";
import { ErrorInfoSchema, Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import { QueueService, QueueSettingsSchema } from "../dist/gen/flotilla/v1/queue_pb.js";
import { WaitService } from "../dist/gen/flotilla/v1/wait_pb.js";
import { Server } from "../dist/memory/server.js";

function unimplemented(feature: string) {
  return (failure: unknown) => {
    const error = ConnectError.from(failure);
    assert.equal(error.findDetails(ErrorInfoSchema)[0]?.reason, Reason.UNIMPLEMENTED, error.message);
    assert.match(error.message, new RegExp(`${feature}: start a DevNode`));
    return true;
  };
}

it("suggests DevNode when the in-memory server does not implement a method", async () => {
  using memory = createMemoryClient();
  const expected = { reason: "UNIMPLEMENTED", message: /start a DevNode/, outcomeUnknown: false };
  await assert.rejects(memory.tenant.createApiKey(), expected);
  await assert.rejects(memory.configs.endRollout("limits", "abort", { version: 1n }), expected);
});

it("suggests DevNode when the in-memory server does not implement a service or stream", async () => {
  const transport = new Server().transport();
  const future = { ...QueueService.method.getQueue, name: "Predict", parent: { ...QueueService, typeName: "flotilla.v1.FutureService" } };
  await assert.rejects(transport.unary(future, undefined, undefined, undefined, {}), unimplemented("Predict"));
  async function* requests() {
    yield {};
  }
  await assert.rejects(transport.stream(WaitService.method.await, undefined, undefined, undefined, requests()), unimplemented("Await"));
});

it("rejects a queue setting that the in-memory server does not know, and suggests DevNode", async () => {
  const queues = createClient(QueueService, new Server().transport());
  const known = create(QueueSettingsSchema, { delay: { seconds: 1n }, groupDeliveriesPerSecond: 2 });
  await queues.setQueue({ queue: "mails", settings: known });
  const newer = create(QueueSettingsSchema, { fifo: true });
  const no = Math.max(...QueueSettingsSchema.fields.map((field) => field.number)) + 1;
  newer.$unknown = [{ no, wireType: WireType.Varint, data: Uint8Array.of(1) }];
  await assert.rejects(queues.setQueue({ queue: "mails", settings: newer }), unimplemented(`queue setting ${no}`));
  assert.deepEqual((await queues.getQueue({ queue: "mails" })).queue?.settings, known);
});

it("suggests DevNode for pauses, groups, time limits and a redrive by source", async () => {
  using memory = createMemoryClient();
  const [queue, expected] = [memory.queue("mails"), { reason: "UNIMPLEMENTED", message: /start a DevNode/ }];
  await assert.rejects(queue.pause(), expected);
  await assert.rejects(queue.unpause(), expected);
  await assert.rejects(queue.groups(), expected);
  await assert.rejects(queue.setGroupLimits("a", { inFlightMax: 1 }), expected);
  await assert.rejects(queue.set({ attemptTimeoutMs: 1000 }), expected);
  await assert.rejects(queue.redrive({ source: "other" }), expected);
});
