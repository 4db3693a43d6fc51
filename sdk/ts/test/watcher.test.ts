import assert from "node:assert/strict";
import { it } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { ChangeBatch } from "@flotilla/client";
import { WatchCreateSchema, WatchResponseSchema } from "../dist/gen/flotilla/v1/watch_pb.js";
import { Watcher } from "../dist/watch-mux.js";

it("a watch keeps using the same stream even after many duplicate events", () => {
  const change = { type: "delete", key: "a", previous: undefined, revision: 1n } as const;
  const batches: ChangeBatch[] = [{ revision: 1n, changes: [change] }];
  const watcher = new Watcher({ request: () => create(WatchCreateSchema), take: () => batches.pop() ?? { revision: 2n, changes: [] } }, 0);
  const again = create(WatchResponseSchema, { created: true, events: [{ kv: { value: new Uint8Array(300_000) } }] });
  for (let i = 0; i < 10; i++) {
    watcher.receive({} as Parameters<Watcher["receive"]>[0], again);
  }
  assert.equal(watcher.over, false);
});
