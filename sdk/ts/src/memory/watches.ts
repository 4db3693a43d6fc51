import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { Event_Type, type WatchCreate, type WatchResponseSchema } from "../gen/flotilla/v1/watch_pb.js";
import { type Change, compactedAt, type Keys } from "./keys.js";
import { ordered } from "./names.js";
import type { Space } from "./space.js";
import { inRange } from "./writes.js";

/** The interval between progress notifications on an idle watch. */
const progressMs = 10_000;

/** watch streams key changes in revision order. */
export async function* watch(
  space: Space,
  keys: Keys,
  request: WatchCreate,
  signal: AbortSignal,
): AsyncGenerator<MessageInitShape<typeof WatchResponseSchema>> {
  const { target, startRevision, prevKv, noPut, noDelete } = request;
  const watched = ({ kv, deleted }: Change) =>
    !(deleted ? noDelete : noPut) &&
    (target.case === "key" ? ordered(kv.key) === ordered(target.value) : inRange(ordered(kv.key), target.value));
  let next = startRevision || keys.revision + 1n;
  if (keys.since(next).some(({ kv }) => kv.modRevision < keys.compacted)) {
    yield { canceled: true, error: compactedAt(keys.compacted).toMessage() };
    return;
  }
  yield { created: true, revision: next - 1n };
  while (!signal.aborted) {
    const quiet = space.clock.now + progressMs;
    space.at(quiet, () => {});
    while (keys.revision < next && space.clock.now < quiet && !signal.aborted) {
      await space.change(signal);
    }
    const changes = keys.since(next).filter(watched);
    next = keys.revision >= next ? keys.revision + 1n : next;
    const events = changes.map(({ deleted, kv, before, expired = false }) => ({
      type: deleted ? Event_Type.DELETE : Event_Type.PUT,
      kv,
      expired,
      ...(prevKv && before && { prevKv: before }),
    }));
    yield { revision: next - 1n, events };
  }
  throw new ConnectError("the watch was left", Code.Canceled);
}
