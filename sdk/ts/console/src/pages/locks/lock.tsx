import type { Lock, LockClaim } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { clock, count, counted } from "../../format.js";
import { here, param } from "../../route.js";
import { Author, useAuthors } from "../../ui/author.js";
import { Command, changeCommand } from "../../ui/command.js";
import { Card, Empty, Facts, Loaded, Page } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Badge, Name, When } from "../../ui/values.js";
import { Kind } from "./kind.js";
import { Lease } from "./lease.js";
import { Line } from "./line.js";
import { type Change, type Some, useLock } from "./use-lock.js";

export function LockDetails({ name }: { name: string }) {
  const watched = useLock(name);
  const lock = watched.value?.lock;
  // If the selected claim is gone, show the holder instead.
  const chosen = lock && ([...lock.holders, ...lock.waiters].find(({ token }) => String(token) === param("token")) ?? lock.holders[0]);
  return (
    <Page
      title={name}
      under={{ title: "Locks and elections", href: here({ name: undefined, token: undefined, from: undefined }) }}
      state={lock ? <Kind lock={lock} /> : watched.value && <Badge tone="good">free</Badge>}
      lead={lock && <Summary lock={lock} />}
    >
      <Loaded of={watched}>
        {({ value, changes }) => (
          <>
            {lock && chosen ? (
              <Line lock={lock} chosen={chosen} />
            ) : (
              <Card>
                <Empty>This lock is not held.</Empty>
              </Card>
            )}
            <div class="columns">
              {lock && chosen && <Claim lock={lock} claim={chosen} />}
              <div class="page">
                {value !== undefined && (
                  <Card title="Leader value">
                    <Value of={value} name="leader" />
                  </Card>
                )}
                <Changes changes={changes} />
              </div>
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Summary({ lock: { election, holders, holderCount, waiterCount } }: { lock: Lock }) {
  const waiters = election
    ? counted(waiterCount, "candidate is standing", "candidates are standing")
    : counted(waiterCount, "client is waiting", "clients are waiting");
  return (
    <>
      {election ? "Same leader" : holderCount > 1 ? `${count(holderCount)} holders, the oldest` : "Held"} for{" "}
      <When at={holders[0]?.since} since />. {waiterCount === 0 ? "No waiters." : `${waiters}${election ? " by" : ""}.`}
    </>
  );
}

function Claim({ lock, claim }: { lock: Lock; claim: LockClaim }) {
  const waits = lock.waiters.includes(claim);
  const authors = useAuthors();
  const { process, credential } = claim;
  return (
    <Card title={waits ? `No. ${lock.waiters.indexOf(claim) + 1} in the wait queue` : lock.election ? "Leader" : "Holder"}>
      <Facts
        of={{
          Host: process?.host ? <Name of={process.host} max={255} /> : <span class="quiet">not reported</span>,
          Process: process && [<Name key="name" of={process.name} />, process.pid > 0 && ` (PID ${process.pid})`],
          Credential: credential && <Author of={credential} authors={authors} />,
        }}
      />
      <Facts of={{ "Fencing token": String(claim.token), Lease: String(claim.lease), Since: <When at={claim.since} /> }} />
      <Lease key={String(claim.lease)} id={claim.lease} />
      <p class="quiet small">
        {waits
          ? "An administrator can remove this waiter:"
          : "An administrator can force-release the lock. The next holder may start before this one has stopped:"}
      </p>
      <Command text={changeCommand("lock force-release", [lock.name], { token: String(claim.token) })} />
    </Card>
  );
}

function Changes({ changes }: { changes: readonly Change[] }) {
  const who = ({ first, count: n }: Some) => `token ${first.token}${n > 1 ? ` and ${count(n - 1)} more` : ""}`;
  return (
    <Card title="Handovers since you opened this page">
      <div class="lock-changes" role="log">
        {changes.length === 0 && <p class="quiet">None so far.</p>}
        {changes.map(({ at, came, went }) => (
          <p key={at}>
            <time class="quiet">{clock(at)}</time>{" "}
            {came && went
              ? `Passed from ${who(went)} to ${who(came)}`
              : came
                ? `Acquired by ${who(came)}`
                : went && `No longer held by ${who(went)}`}
          </p>
        ))}
      </div>
    </Card>
  );
}
