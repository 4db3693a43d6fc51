import type { Lock, LockClaim } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { clock, count, counted } from "../../format.js";
import { here, param } from "../../route.js";
import { Command, command } from "../../ui/command.js";
import { Card, Empty, Facts, Loaded, Page } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Badge, When } from "../../ui/values.js";
import { Kind } from "./kind.js";
import { Lease } from "./lease.js";
import { Line } from "./line.js";
import { type Change, type Some, useLock } from "./use-lock.js";

export function LockDetails({ name }: { name: string }) {
  const watched = useLock(name);
  const lock = watched.value?.lock;
  // When the chosen one has left, the page goes on with the holder.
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
                <Empty>Nobody holds it, and nobody waits for it.</Empty>
              </Card>
            )}
            <div class="columns">
              {lock && chosen && <Claim lock={lock} claim={chosen} />}
              <div class="page">
                {value !== undefined && (
                  <Card title="The leader's value">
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
    ? counted(waiterCount, "candidate stands", "candidates stand")
    : counted(waiterCount, "caller waits", "callers wait");
  return (
    <>
      {election ? "The leader has led" : holderCount > 1 ? `${count(holderCount)} hold it, the first` : "It has been held"} for{" "}
      <When at={holders[0]?.since} since />. {waiterCount === 0 ? "Nobody waits." : `${waiters}${election ? " by" : ""}.`}
    </>
  );
}

function Claim({ lock, claim }: { lock: Lock; claim: LockClaim }) {
  const waits = lock.waiters.includes(claim);
  return (
    <Card title={waits ? `No. ${lock.waiters.indexOf(claim) + 1} in the line` : lock.election ? "The leader" : "The holder"}>
      <Facts of={{ "Fencing token": String(claim.token), Lease: String(claim.lease), Since: <When at={claim.since} /> }} />
      <Lease key={String(claim.lease)} id={claim.lease} />
      <p class="quiet small">
        {waits
          ? "An administrator can put it out of the line:"
          : "An administrator can take it away. The next one in the line does not wait for this one to stop its work:"}
      </p>
      <Command text={command("lock force-release", [lock.name], { token: String(claim.token) })} />
    </Card>
  );
}

function Changes({ changes }: { changes: readonly Change[] }) {
  const who = ({ first, count: n }: Some) => `token ${first.token}${n > 1 ? ` and ${count(n - 1)} more` : ""}`;
  return (
    <Card title="Hand-overs since you opened this page">
      <div class="lock-changes" role="log">
        {changes.length === 0 && <p class="quiet">None so far.</p>}
        {changes.map(({ at, came, went }) => (
          <p key={at}>
            <time class="quiet">{clock(at)}</time>{" "}
            {came && went
              ? `Passed from ${who(went)} to ${who(came)}`
              : came
                ? `Taken by ${who(came)}`
                : went && `No longer held by ${who(went)}`}
          </p>
        ))}
      </div>
    </Card>
  );
}
