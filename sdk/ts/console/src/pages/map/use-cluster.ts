// What the map asks the cluster, and how often.
import { AdminService } from "#sdk/gen/flotilla/admin/v1/admin_pb.js";
import type { GetPlacementResponse, PlacementStep, PlanPlacementResponse } from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import { type Polled, usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { type Cluster, clusterOf, sum, totalsOf } from "./model.js";

export interface Seen {
  readonly cluster: Cluster;
  /** When, in milliseconds since 1970. */
  readonly at: number;
  /** Changes when placement may have taken a step, and not with the load. */
  readonly layout: string;
  readonly pauseMs: number;
  /** The cluster's rates at the last answers, the oldest first. */
  readonly rates: readonly { readonly reads: number; readonly writes: number }[];
}

const ratesKept = 60;
const stepsAhead = 10;

export function useCluster(): Polled<Seen> {
  return usePoll<Seen>(
    async (signal, last) => {
      const told = await api.unary(AdminService.method.getPlacement, {}, { signal });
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
 * placementPause keeps an open map below 1 % of a core. For each answer the node reads the records of all shards, and connects to every
 * other node to ask for its load, which it does every two seconds at most.
 */
export function placementPause({ nodes }: GetPlacementResponse): number {
  // The nodes' counts are those of the whole cluster, also in an answer about a few shards.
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
  /** The newest first. */
  readonly taken: readonly PlacementStep[];
  readonly plan: PlanPlacementResponse;
}

/** useSteps is what placement has done and will do. That costs more than the map, so it is asked for when the layout changes. */
export function useSteps({ layout, pauseMs }: Seen): Polled<Steps> {
  return usePoll(
    async (signal) => {
      const [{ steps }, plan] = await Promise.all([
        api.unary(AdminService.method.listPlacementSteps, {}, { signal }),
        api.unary(AdminService.method.planPlacement, { limit: stepsAhead }, { signal }),
      ]);
      return { taken: steps, plan };
    },
    [layout],
    { everyMs: 10 * pauseMs, keep: true },
  );
}

/** useShardOf is the number of the shard that has a namespace, written as tenant/namespace. It follows a move. */
export function useShardOf(path: string, { pauseMs }: Seen): Polled<number | undefined> {
  const [, tenant = "", namespace = ""] = path.match(/^([^/]*)\/?(.*)$/s) ?? [];
  return usePoll(
    async (signal) => {
      if (path === "") {
        return undefined;
      }
      const { shards } = await api.unary(AdminService.method.getPlacement, { tenant, namespace: namespace || "default" }, { signal });
      return shards[0] && Number(shards[0].id);
    },
    [path],
    { everyMs: path === "" ? Number.POSITIVE_INFINITY : 2 * pauseMs },
  );
}
