// A lock listing omits leader values, so each election requires a separate call.
import { ElectionService, type Leadership } from "#sdk/gen/flotilla/v1/election_pb.js";
import type { Lock } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { absentOn, read, usePoll } from "../../poll.js";

/** The number of cached leaders to refresh per poll, because a leader can change its value. */
const rechecked = 2;
/** Added to the poll interval per call, to limit the load when many elections change. */
const callMs = 150;

export async function leaderOf(name: string, signal: AbortSignal): Promise<Leadership | undefined> {
  // The name may belong to a lock by now.
  return (await read(ElectionService.method.leader, { name }, signal).catch(absentOn("LOCK_DIFFERS")))?.leader;
}

interface Known {
  /** Keyed by election name, least recently fetched first. */
  readonly leaders: ReadonlyMap<string, Leadership | undefined>;
  readonly calls: number;
}

/**
 * useLeaderValues polls the leader values of the elections among the given locks, and fetches immediately when `page` changes. It never
 * returns a former leader's value.
 */
export function useLeaderValues(locks: readonly Lock[], page: string): (lock: Lock) => Uint8Array | undefined {
  const tokens = new Map(locks.filter(({ election }) => election).map(({ name, holders }) => [name, holders[0]?.token]));
  const { value } = usePoll<Known>(
    async (signal, last) => {
      const current = [...(last?.leaders ?? [])].filter(([name, leader]) => leader !== undefined && leader.token === tokens.get(name));
      const leaders = new Map(current.slice(rechecked));
      const asked = [...tokens.keys()].filter((name) => !leaders.has(name));
      const answers = await Promise.all(asked.map(async (name) => [name, await leaderOf(name, signal)] as const));
      return { leaders: new Map([...leaders, ...answers]), calls: asked.length };
    },
    [tokens.size > 0, page],
    { keep: true, everyMs: ({ calls }) => Math.max(1000, calls * callMs) },
  );
  return ({ name, holders }) => {
    const leader = value?.leaders.get(name);
    return leader?.token === holders[0]?.token ? leader?.value : undefined;
  };
}
