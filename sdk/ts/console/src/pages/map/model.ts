// Converts a GetPlacement response into linked nodes, shards, zones and regions, each with its health.
import type {
  GetPlacementResponse,
  PlacementNode,
  PlacementRegion,
  PlacementReplica,
  PlacementShard,
} from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import { counted } from "../../format.js";
import type { Tone } from "../../ui/values.js";

export interface Condition {
  readonly tone: Tone;
  readonly words: string;
}

export interface Node {
  readonly told: PlacementNode;
  readonly name: string;
  /** Whether the node is dead or unresponsive. */
  readonly down: boolean;
  /** Undefined if there is nothing to report. */
  readonly condition: Condition | undefined;
  readonly replicas: Replica[];
}

export type Role = "leads" | "follows" | "comes" | "goes" | "lags" | "down";

export interface Replica {
  readonly told: PlacementReplica;
  readonly shard: number;
  readonly node: Node;
  readonly role: Role;
}

export interface Shard {
  readonly told: PlacementShard;
  readonly id: number;
  readonly replicas: readonly Replica[];
  readonly leader: Node | undefined;
  readonly hasQuorum: boolean;
  /** The number of healthy voters. */
  readonly voters: number;
  /** The shortfall in healthy voters. */
  readonly lacks: number;
  /** The lag of the slowest healthy replica, in log entries. */
  readonly lag: number;
  readonly condition: Condition | undefined;
}

export interface Zone {
  readonly name: string;
  readonly nodes: readonly Node[];
}

export interface Region {
  /** Empty for the nodes that have no region. */
  readonly name: string;
  /** Undefined for the nodes that have no region. */
  readonly told: PlacementRegion | undefined;
  /** Its position among the preferred regions, from 1, or 0 if it is not preferred. */
  readonly preference: number;
  readonly zones: readonly Zone[];
}

export interface Cluster {
  readonly told: GetPlacementResponse;
  readonly nodes: readonly Node[];
  readonly nodesById: ReadonlyMap<string, Node>;
  readonly shards: ReadonlyMap<number, Shard>;
  /** A cluster without regions has a single entry with an empty name. */
  readonly regions: readonly Region[];
}

/** The shard of the catalog. */
export const systemShard = 1;
/** The lag, in log entries, at which the server warns too. */
const farBehind = 10_000;

/** Sorts numerically, so that n2 comes before n10. */
const byName = new Intl.Collator("en", { numeric: true }).compare;

export function clusterOf(told: GetPlacementResponse): Cluster {
  const nodes = told.nodes.map(nodeOf).sort((a, b) => byName(a.name, b.name));
  const nodesById = new Map(nodes.map((node) => [node.told.id, node]));
  const shards = new Map(told.shards.map((shard) => [Number(shard.id), shardOf(shard, nodesById)]));
  for (const replica of [...shards.values()].flatMap((shard) => shard.replicas)) {
    replica.node.replicas.push(replica);
  }
  const regions = groupBy(nodes, "region").map((region) => ({
    name: region.name,
    told: told.regions.find(({ name }) => name === region.name),
    preference: told.preferredRegions.indexOf(region.name) + 1,
    zones: groupBy(region.nodes, "zone"),
  }));
  return { told, nodes, nodesById, shards, regions };
}

function groupBy(nodes: readonly Node[], field: "region" | "zone") {
  return [...new Set(nodes.map((node) => node.told[field]))]
    .sort(byName)
    .map((name) => ({ name, nodes: nodes.filter((node) => node.told[field] === name) }));
}

function nodeOf(told: PlacementNode): Node {
  return { told, name: told.name, down: told.state === "dead" || told.silent, condition: nodeCondition(told), replicas: [] };
}

function nodeCondition({ state, silent, drain }: PlacementNode): Condition | undefined {
  if (state === "dead" || silent) {
    return { tone: "bad", words: state === "dead" ? "dead" : "unreachable" };
  }
  if (state === "full") {
    return { tone: "warn", words: "disk full" };
  }
  if (state === "draining") {
    return { tone: "busy", words: "stopping" };
  }
  return drain && { tone: "busy", words: drain.left > 0 ? "draining" : "drained" };
}

function shardOf(told: PlacementShard, nodes: ReadonlyMap<string, Node>): Shard {
  const id = Number(told.id);
  const working = told.replicas.filter(({ nodeId }) => nodes.get(nodeId)?.down === false);
  const voters = (among: readonly PlacementReplica[]) => among.filter(({ state }) => state === "voter").length;
  const hasQuorum = voters(told.replicas) === 0 || voters(working) > voters(told.replicas) / 2;
  // Prefer the leader that the replicas report. A node without a replica of the shard knows only the leader that placement intends.
  const claiming = working.filter(({ load }) => load?.leads);
  const named = (claiming.length > 0 ? claiming : working).find(({ nodeId }) => nodeId === told.leaderNodeId);
  const leading = hasQuorum ? (named ?? claiming[0]) : undefined;
  const replicas = told.replicas.flatMap((replica): Replica[] => {
    const node = nodes.get(replica.nodeId); // a node that was removed is not listed
    return node ? [{ told: replica, shard: id, node, role: roleOf(replica, node, replica === leading) }] : [];
  });
  const shard = {
    told,
    id,
    replicas: replicas.sort((a, b) => byName(a.node.name, b.node.name)),
    leader: leading && nodes.get(leading.nodeId),
    hasQuorum,
    voters: voters(working),
    // A single-node cluster obviously has no redundancy, so do not warn for each shard.
    lacks: nodes.size === 1 ? 0 : Math.max(0, told.wanted - voters(working)),
    lag: Math.max(0, ...working.map(({ load }) => Number(load?.behind ?? 0))),
  };
  return { ...shard, condition: shardCondition(shard) };
}

function roleOf({ state, load }: PlacementReplica, node: Node, leads: boolean): Role {
  if (node.down) {
    return "down";
  }
  if (state !== "voter") {
    return state === "removing" ? "goes" : "comes";
  }
  return leads ? "leads" : (load?.behind ?? 0) > farBehind ? "lags" : "follows";
}

function shardCondition({ told, replicas, leader, hasQuorum, lacks }: Omit<Shard, "condition">): Condition | undefined {
  const has = (role: Role) => replicas.some((replica) => replica.role === role);
  if (!hasQuorum) {
    return { tone: "bad", words: "no quorum" };
  }
  if (told.replicas.every(({ state }) => state !== "voter")) {
    return { tone: "busy", words: "starting" };
  }
  if (leader === undefined) {
    return { tone: "warn", words: "no leader" };
  }
  if (has("down") || (lacks > 0 && !has("comes"))) {
    return { tone: "warn", words: lacks > 0 ? `missing ${counted(lacks, "replica")}` : "a replica is down" };
  }
  if (has("lags")) {
    return { tone: "warn", words: "lags" };
  }
  if (told.removal) {
    return { tone: "busy", words: "being removed" };
  }
  return has("comes") || has("goes") || told.move ? { tone: "busy", words: "changing" } : undefined;
}

/** urgency is the sort key that lists the least healthy items first. */
export function urgency({ condition }: { condition: Condition | undefined }): number {
  return { bad: 3, warn: 2, busy: 1, good: 0 }[condition?.tone ?? "good"];
}

export function sum<T>(list: Iterable<T>, of: (one: T) => number | bigint | undefined): number {
  let total = 0;
  for (const one of list) {
    total += Number(of(one) ?? 0);
  }
  return total;
}

/** totalsOf sums the load of the given nodes. Writes count only on the leader. Stale figures from nodes that are down are excluded. */
export function totalsOf(nodes: readonly Node[], cluster: Cluster) {
  const up = nodes.filter((node) => !node.down);
  const replicas = up.flatMap((node) => node.replicas);
  const led = replicas.filter(({ role }) => role === "leads");
  return {
    replicas: sum(nodes, (node) => node.replicas.length),
    leads: led.length,
    reads: sum(replicas, ({ told }) => told.load?.reads),
    writes: sum(led, ({ shard }) => cluster.shards.get(shard)?.told.load?.writes),
    dataBytes: sum(up, ({ told }) => told.load?.dataBytes),
  };
}
