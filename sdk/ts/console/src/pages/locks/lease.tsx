import { type GetLeaseResponse, LeaseService } from "#sdk/gen/flotilla/v1/lease_pb.js";
import { may } from "../../access.js";
import { count, msOf, span } from "../../format.js";
import { absentOn, pauseFor, read, usePoll } from "../../poll.js";
import { href } from "../../route.js";
import { spell, unspell } from "../../text.js";
import { Facts } from "../../ui/page.js";
import { Bar, Name } from "../../ui/values.js";

const keysShown = 8;

/** askLease returns null if the lease has just ended or the credential cannot read it. */
export async function askLease(id: bigint, keys: boolean, signal: AbortSignal): Promise<GetLeaseResponse | null> {
  return may("lease")
    ? read(LeaseService.method.getLease, { id, keys }, signal).catch(absentOn("LEASE_NOT_FOUND", "PERMISSION_DENIED"))
    : null;
}

/** Lease shows whether a holder is alive, and which keys are attached to its lease. */
export function Lease({ id }: { id: bigint }) {
  const { value: times } = usePoll((signal) => askLease(id, false, signal), [id]);
  const { value: keys } = usePoll(
    async (signal) => {
      const all = (await askLease(id, true, signal))?.keys;
      const bytes = all?.reduce((n, key) => n + key.length + 100, 0) ?? 0;
      return all && { first: all.slice(0, keysShown).map(spell), count: all.length, bytes };
    },
    [id],
    { everyMs: (found) => pauseFor(found?.bytes ?? 0, 5000) },
  );
  if (!may("lease")) {
    return <p class="quiet small">Viewing the TTL and attached keys requires the lease permission.</p>;
  }
  const [left, ttl] = [times?.remainingTtl, times?.grantedTtl].map((time) => time && msOf(time));
  // The SDKs renew a lease after a third of its TTL.
  const late = left !== undefined && ttl !== undefined && left < ttl / 3;
  return (
    <>
      {left !== undefined && ttl !== undefined && (
        <div class="lock-lease">
          <p>
            The lease expires in <strong>{span(left)}</strong> unless it is renewed for another {span(ttl)}.
            {late && <strong> It has not been renewed for {span(ttl - left)}.</strong>}
          </p>
          <Bar share={left / ttl} tone={late ? "warn" : "good"} />
        </div>
      )}
      {keys !== undefined && keys.count > 0 && (
        <Facts
          of={{
            "Keys on the same lease": (
              <>
                {keys.first.map((key) => (
                  <a key={key} class="lock-key" href={href("keys", { key })}>
                    <Name of={unspell(key)} />
                  </a>
                ))}
                {keys.count > keysShown && <span class="quiet">and {count(keys.count - keysShown)} more</span>}
              </>
            ),
          }}
        />
      )}
    </>
  );
}
