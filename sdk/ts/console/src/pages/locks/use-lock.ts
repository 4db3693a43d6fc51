import { type Lock, type LockClaim, LockService } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { type Polled, read, usePoll } from "../../poll.js";
import { leaderOf } from "./leaders.js";

/** A Change is the difference in holders between two polls. It misses holders that acquired and released in between. */
export interface Change {
  readonly at: number;
  readonly came: Some | undefined;
  readonly went: Some | undefined;
}

export interface Some {
  readonly first: LockClaim;
  readonly count: number;
}

export interface Watched {
  /** Absent while the lock is free. */
  readonly lock: Lock | undefined;
  /** The leader's value, for an election. */
  readonly value: Uint8Array | undefined;
  /** Sorted newest first. */
  readonly changes: readonly Change[];
}

const changesMax = 10;
/** Added to the poll interval per holder, because the response lists all holders and a shared lock can have 1,000. */
const holderMs = 2;

export function useLock(name: string): Polled<Watched> {
  return usePoll<Watched>(
    async (signal, last) => {
      const { lock } = await read(LockService.method.getLock, { name }, signal);
      const leader = lock?.election ? await leaderOf(name, signal) : undefined;
      const change = { at: Date.now(), came: onlyIn(lock, last?.lock), went: onlyIn(last?.lock, lock) };
      const changes = last && (change.came || change.went) ? [change, ...last.changes].slice(0, changesMax) : (last?.changes ?? []);
      return { lock, value: leader?.token === lock?.holders[0]?.token ? leader?.value : undefined, changes };
    },
    [name],
    { everyMs: ({ lock }) => Math.max(1000, (lock?.holderCount ?? 0) * holderMs) },
  );
}

function onlyIn(one: Lock | undefined, other: Lock | undefined): Some | undefined {
  const tokens = new Set(other?.holders.map(({ token }) => token));
  const claims = one?.holders.filter(({ token }) => !tokens.has(token)) ?? [];
  return claims[0] && { first: claims[0], count: claims.length };
}
