import { LockService } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { maySee } from "../../access.js";
import { msOf, span } from "../../format.js";
import { read, usePoll } from "../../poll.js";
import { href } from "../../route.js";
import { Notice } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { askLease } from "../locks/lease.js";

/** LeaseOfKey shows when a key expires and which locks share its lease, subject to the credential's permissions. */
export function LeaseOfKey({ lease }: { lease: bigint }) {
  const { value: times } = usePoll((signal) => askLease(lease, false, signal), [lease]);
  // The API cannot look up locks by lease, so this occasionally scans the first holders of the first 1,000 locks.
  const { value: locks = [] } = usePoll(
    async (signal) => {
      const listed = maySee("lock") ? await read(LockService.method.listLocks, {}, signal) : undefined;
      return listed?.locks.filter(({ holders }) => holders.some((holder) => holder.lease === lease)).slice(0, 10);
    },
    [lease],
    { everyMs: 5000 },
  );
  return (
    <Notice tone="busy">
      Attached to lease <span class="mono">{String(lease)}</span>
      {times?.remainingTtl &&
        times.grantedTtl &&
        `, which expires in ${span(msOf(times.remainingTtl))} unless it is renewed for another ${span(msOf(times.grantedTtl))}`}
      .
      {locks.map(({ name, election }) => (
        <div key={name}>
          The same lease {election ? "leads the election " : "holds the lock "}
          <a href={href("locks", { name })}>
            <Name of={name} />
          </a>
          .
        </div>
      ))}
    </Notice>
  );
}
