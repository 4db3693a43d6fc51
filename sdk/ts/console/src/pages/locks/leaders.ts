// A lock tells nothing of a leader's value, which takes a call for each election.
import { FlotillaError } from "#sdk/errors.js";
import { ElectionService, type Leadership } from "#sdk/gen/flotilla/v1/election_pb.js";
import type { Lock } from "#sdk/gen/flotilla/v1/lock_pb.js";
import { namespace } from "../../access.js";
import { usePoll } from "../../poll.js";
import { api } from "../../session.js";

/** A leader can change its value: so many of those that are known are asked again in each round. */
const rechecked = 2;
/** The pause grows by this for each call, so that a page of elections that all change costs a node little. */
const callMs = 150;

export async function leaderOf(name: string, signal: AbortSignal): Promise<Leadership | undefined> {
  try {
    return (await api.unary(ElectionService.method.leader, { namespace: namespace.value, name }, { signal })).leader;
  } catch (error) {
    if (error instanceof FlotillaError && error.reason === "LOCK_DIFFERS") {
      return undefined; // the name is a lock's by now
    }
    throw error;
  }
}

interface Known {
  /** By the names of the elections, first the one that was asked about longest ago. */
  readonly leaders: ReadonlyMap<string, Leadership | undefined>;
  readonly calls: number;
}

/**
 * useLeaderValues finds the values of those who lead the elections among some locks, at once when `page` changes. It never gives that
 * of a former leader.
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
