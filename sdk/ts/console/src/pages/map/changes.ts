import type { PlacementWait } from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import type { Cluster } from "./model.js";

/** changesOf returns the cluster's changes in progress, by kind. */
export function changesOf({ nodes, shards, told }: Cluster) {
  const all = [...shards.values()];
  const drains = nodes.filter((node) => (node.told.drain?.left ?? 0) > 0);
  const removals = all.filter((shard) => shard.told.removal);
  const moved = all.filter((shard) => shard.told.move);
  const replicas = all.flatMap((shard) => shard.replicas).filter((replica) => replica.told.state !== "voter");
  const waits = new Map<string, PlacementWait[]>();
  for (const wait of told.waits) {
    waits.set(wait.reason, waits.get(wait.reason) ?? []);
    waits.get(wait.reason)?.push(wait);
  }
  // A shard counts once, however many steps its change takes.
  const changing = new Set([...[...removals, ...moved].map(({ id }) => id), ...replicas.map(({ shard }) => shard)]);
  const count = drains.length + changing.size + told.moves.filter(({ state }) => state !== "given_up").length;
  return { drains, removals, moved, replicas, waits: [...waits], count };
}
