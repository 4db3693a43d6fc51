import { type Lock, LockService } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { namespace } from "../../access.js";
import { count, size } from "../../format.js";
import { read } from "../../poll.js";
import { here, param } from "../../route.js";
import { textOf } from "../../text.js";
import { command } from "../../ui/command.js";
import { type Column, Filter, Pager, shownPrefix, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page, Stat, Stats } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";
import { Kind } from "./kind.js";
import { useLeaderValues } from "./leaders.js";
import { processOf } from "./process.js";

const actions = ["inspect", "lock"] as const;

export function LockList() {
  const listed = useListing(actions, async (window, signal) => {
    const { locks, more } = await read(LockService.method.listLocks, window, signal);
    return { locks, more, page: JSON.stringify(window) };
  });
  const leaderValue = useLeaderValues(listed.value?.locks ?? [], listed.value?.page ?? "");
  const columns: Column<Lock>[] = [
    {
      title: "Name",
      cell: (lock) => (
        <div class="lock-name">
          <a href={here({ name: lock.name })}>
            <Name of={lock.name} max={48} />
          </a>
          <Kind lock={lock} />
        </div>
      ),
    },
    { title: "Holder", wide: true, cell: (lock) => <Holder lock={lock} value={leaderValue(lock)} /> },
    { title: "Token", number: true, minor: true, cell: ({ holders }) => String(holders[0]?.token) },
    { title: "Held for", number: true, minor: true, cell: ({ holders }) => <When at={holders[0]?.since} since /> },
    { title: "Waiters", cell: (lock) => <Pips lock={lock} /> },
  ];
  return (
    <Page
      title="Locks and elections"
      lead={`Holders and waiters in namespace ${namespace.value}. Locks are listed only while they are held.`}
      tools={<Filter label="Filter by name prefix" actions={actions} />}
    >
      <Loaded of={listed}>
        {({ locks, more }) => (
          <>
            {locks.length > 0 && <Totals locks={locks} partial={more || param("after") !== ""} />}
            <Card flush>
              {locks.length > 0 ? (
                <Table stacks label="Locks and elections" rows={locks} keyOf={({ name }) => name} columns={columns} />
              ) : shownPrefix(actions) === "" && param("after") === "" ? (
                <Empty command={`${command("lock", ["reports"])} -- sleep 60`}>No active locks or elections.</Empty>
              ) : (
                <Empty>No held locks match this prefix.</Empty>
              )}
              <Pager next={more ? locks.at(-1)?.name : undefined} />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Totals({ locks, partial }: { locks: readonly Lock[]; partial: boolean }) {
  const elections = locks.filter(({ election }) => election);
  const waiters = (of: readonly Lock[]) => of.reduce((n, { waiterCount }) => n + waiterCount, 0);
  const note = partial && "on this page";
  return (
    <Stats>
      <Stat label="Locks held" note={note}>
        {count(locks.length - elections.length)}
      </Stat>
      <Stat label="Waiting for a lock" note={note}>
        {count(waiters(locks) - waiters(elections))}
      </Stat>
      <Stat label="Elections" note={note}>
        {count(elections.length)}
      </Stat>
      <Stat label="Standby candidates" note={note}>
        {count(waiters(elections))}
      </Stat>
    </Stats>
  );
}

function Holder({ lock: { holders, holderCount }, value }: { lock: Lock; value: Uint8Array | undefined }) {
  const said = value?.length ? (textOf(value) ?? `${size(value.length)} (binary)`) : undefined;
  return (
    <>
      {said !== undefined && (
        <div>
          <Name of={said} max={40} />
        </div>
      )}
      {holders[0]?.process && (
        <div class={said === undefined ? undefined : "small minor"}>
          <Name of={processOf(holders[0])} max={96} />
        </div>
      )}
      <span class="quiet small lock-holder">
        lease{" "}
        <span class="mono" title={String(holders[0]?.lease)}>
          {String(holders[0]?.lease).replace(/^\d{3,}(?=\d{6}$)/, "…")}
        </span>
        {holderCount > 1 && ` and ${count(holderCount - 1)} more`}
      </span>
    </>
  );
}

/** Pips is a compact view of a lock: a filled square per holder, an empty square per free permit, and a ring per waiter. */
function Pips({ lock: { holderCount, waiterCount, permits, election } }: { lock: Lock }) {
  const pips = (kind: string, n: number) => Array.from({ length: Math.max(0, n) }, (_, i) => <i key={kind + i} class={`lock-${kind}`} />);
  return (
    <div class="lock-pips">
      <span aria-hidden="true">
        {pips("held", Math.min(5, holderCount))}
        {pips("free", Math.min(5, permits) - holderCount)}
        {pips("waits", Math.min(7, waiterCount))}
      </span>
      {waiterCount > 0 ? (
        <strong>
          {count(waiterCount)} {election ? "standing by" : "waiting"}
        </strong>
      ) : (
        <span class="quiet small">no waiters</span>
      )}
    </div>
  );
}
