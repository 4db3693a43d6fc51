import type { Lock, LockClaim } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { count } from "../../format.js";
import { here, param } from "../../route.js";
import { Icon } from "../../ui/icon.js";
import { Pager } from "../../ui/list.js";
import { Card } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";
import { processOf } from "./process.js";

const pageSize = 12;

/** Line shows a lock's holders, followed by its waiters in order. Each links to its details. */
export function Line({ lock, chosen }: { lock: Lock; chosen: LockClaim }) {
  const claims = [...lock.holders, ...lock.waiters];
  const asked = Number.parseInt(param("from"), 10);
  const from = asked > 0 && asked < claims.length ? asked : 0;
  const end = from + pageSize;
  const untold = lock.waiterCount - lock.waiters.length;
  return (
    <Card flush title="Wait queue" tools={<span class="quiet small">First come, first served.</span>}>
      <ol class="lock-line" aria-label="Wait queue">
        {claims.slice(from, end).map((claim, i) => {
          const place = from + i - lock.holders.length + 1;
          return (
            <li key={String(claim.token)} data-holds={place < 1 || undefined}>
              <a href={here({ token: String(claim.token) })} aria-current={claim === chosen || undefined}>
                <strong>
                  {place < 1 && <Icon name={lock.election ? "leader" : "locks"} />}
                  {place < 1 ? (lock.election ? "Leader" : "Holder") : place === 1 ? "Next" : `No. ${place}`}
                  {claim.shared && <span class="quiet small">shared</span>}
                </strong>{" "}
                <span>
                  token {String(claim.token)}, for <When at={claim.since} since />
                </span>{" "}
                {claim.process && [<Name key="process" of={processOf(claim)} max={96} />, " "]}
                <span class="quiet">lease {String(claim.lease)}</span>
              </a>
            </li>
          );
        })}
        {untold > 0 && end >= claims.length && <li class="quiet">and {count(untold)} more behind them</li>}
      </ol>
      <Pager name="from" next={end < claims.length ? String(end) : undefined} />
    </Card>
  );
}
