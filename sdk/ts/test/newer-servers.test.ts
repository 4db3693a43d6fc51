import assert from "node:assert/strict";
import { it } from "node:test";
import { create } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import { createRouterTransport } from "@connectrpc/connect";
import { createClient } from "@flotilla/client";
import { Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import { KVService } from "../dist/gen/flotilla/v1/kv_pb.js";
import { QueueService, type QueueSettings, QueueSettingsSchema } from "../dist/gen/flotilla/v1/queue_pb.js";

it("keeps unknown settings when it updates a queue", async () => {
  const settings = create(QueueSettingsSchema);
  settings.$unknown = [{ no: 1000, wireType: WireType.Varint, data: Uint8Array.of(7) }];
  let stored: QueueSettings | undefined;
  const transport = createRouterTransport((router) => {
    const error = { info: { reason: Reason.INVALID_FIELD, metadata: { field: "key" } } }; // passes the version check
    router.service(KVService, { batch: () => ({ results: [{ result: { case: "error", value: error } }] }) });
    router.service(QueueService, {
      getQueue: () => ({ queue: { settings } }),
      setQueue: (request) => {
        stored = request.settings;
        return {};
      },
    });
  });
  using client = createClient({ transport, serverless: true });
  await client.queue("jobs").update((current) => ({ ...current, inFlightMax: 5 }));
  assert.equal(stored?.inFlightMax, 5);
  assert.deepEqual(stored?.$unknown, settings.$unknown);
});
