// The map's requests and their poll intervals.
import { AdminService } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import type { GetPlacementResponse, PlacementStep, PlanPlacementResponse } from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import { type Polled, read, usePoll } from "../../poll.js";
import { type Cluster, clusterOf, sum, totalsOf } from "./model.js";

export interface Seen {
  readonly cluster: Cluster;
  /** The timestamp, in Unix milliseconds. */
  readonly at: number;
  /** Changes when placement may have taken a step. Load changes do not affect it. */
  readonly layout: string;
  readonly pauseMs: number;
  /** The cluster's rates from recent responses, oldest first. */
  readonly rates: readonly { readonly reads: number; readonly writes: number }[];
}

const ratesKept = 60;
const stepsAhead = 10;

export function useCluster(): Polled<Seen> {
  return usePoll<Seen>(
    async (signal, last) => {
      const told = await read(AdminService.method.getPlacement, {}, signal);
      const cluster = clusterOf(told);
      const { reads, writes } = totalsOf(cluster.nodes, cluster);
      const rates = [...(last?.rates ?? []), { reads, writes }].slice(-ratesKept);
      return { cluster, at: Date.now(), layout: layoutOf(told), pauseMs: placementPause(told), rates };
    },
    [],
    { everyMs: ({ pauseMs }) => pauseMs },
  );
}

/**
 * placementPause returns a poll interval that keeps an open map below 1 % of a core. For each response, the node reads all shard records.
 * It also fetches the load of every other node, at most every two seconds.
 */
export function placementPause({ nodes }: GetPlacementResponse): number {
  // Per-node counts cover the whole cluster, even if the response lists only some shards.
  return 2000 + sum(nodes, ({ leads, replicas }) => 100 + 2 * leads + replicas);
}

function layoutOf({ nodes, shards, moves, pause }: GetPlacementResponse): string {
  return [
    pause?.lifted,
    nodes.map(({ id, state, drain }) => [id, state, drain?.left]),
    shards.map(({ leaderNodeId, wanted, move, replicas }) => [leaderNodeId, wanted, move?.toNodeId, replicas.map((r) => r.id + r.state)]),
    moves.map(({ tenant, namespace, state }) => [tenant, namespace, state]),
  ].join();
}

export interface Steps {
  /** Sorted newest first. */
  readonly taken: readonly PlacementStep[];
  readonly plan: PlanPlacementResponse;
}

/** useSteps returns the past and planned placement steps. They cost more than the map, so they are fetched when the layout changes. */
export function useSteps({ layout, pauseMs }: Seen): Polled<Steps> {
  return usePoll(
    async (signal) => {
      const [{ steps }, plan] = await Promise.all([
        read(AdminService.method.listPlacementSteps, {}, signal),
        read(AdminService.method.planPlacement, { limit: stepsAhead }, signal),
      ]);
      return { taken: steps, plan };
    },
    [layout],
    { everyMs: 10 * pauseMs, keep: true },
  );
}

/** useShardOf returns the shard number of a namespace, given as tenant/namespace. It updates when the namespace moves. */
export function useShardOf(path: string, { pauseMs }: Seen): Polled<number | undefined> {
  const [, tenant = "", namespace = ""] = path.match(/^([^/]*)\/?(.*)$/s) ?? [];
  return usePoll(
    async (signal) => {
      if (path === "") {
        return undefined;
      }
      const { shards } = await read(AdminService.method.getPlacement, { tenant, namespace: namespace || "default" }, signal);
      return shards[0] && Number(shards[0].id);
    },
    [path],
    { everyMs: path === "" ? Number.POSITIVE_INFINITY : 2 * pauseMs },
  );
}
