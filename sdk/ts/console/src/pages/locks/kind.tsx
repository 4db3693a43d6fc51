import type { Lock } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { count } from "../../format.js";
import { Badge } from "../../ui/values.js";

/** Kind shows the type of a lock. */
export function Kind({ lock: { election, permits, holders, holderCount } }: { lock: Lock }) {
  if (election) {
    return (
      <Badge tone="busy" icon="leader">
        election
      </Badge>
    );
  }
  if (permits > 0) {
    return (
      <Badge>
        {count(holderCount)} of {count(permits)} permits
      </Badge>
    );
  }
  return holders[0]?.shared ? <Badge>shared by {count(holderCount)}</Badge> : <Badge icon="locks">lock</Badge>;
}
