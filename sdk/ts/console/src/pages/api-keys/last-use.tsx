import type { APIKey } from "#sdk/gen/flotilla/v1/tenant_pb.js";
import { msOf, span } from "../../format.js";
import { now } from "../../ui/values.js";

/** LastUse shows no seconds, because a node records a key's use at most once a minute. */
export function LastUse({ of: { lastUseTime } }: { of: APIKey }) {
  const minutes = lastUseTime && Math.floor((now.value - msOf(lastUseTime)) / 60_000);
  return (
    <span title="Recorded once a minute, or every ten minutes on a node that serves thousands of keys">
      {minutes === undefined ? "never" : minutes < 2 ? "in the last 2 min" : `about ${span(minutes * 60_000)} ago`}
    </span>
  );
}
