import { useSignal } from "@preact/signals";
import { about, count, size } from "../../format.js";
import { go, here, param } from "../../route.js";
import { Icon } from "../../ui/icon.js";
import { type Column, Table } from "../../ui/list.js";
import { Card, Empty } from "../../ui/page.js";
import { Choice, Name, None } from "../../ui/values.js";
import { ConditionBadge, choose } from "./links.js";
import { type Cluster, type Node, type Shard, systemShard, urgency } from "./model.js";
import { roleWords } from "./replicas.js";

const perPage = 20;

const bytesOf = (shard: Shard) => Math.max(0, ...shard.replicas.map(({ told }) => Number(told.load?.diskBytes ?? 0)));

/** The sort keys. All sort in descending order. */
const orders = {
  State: urgency,
  Load: ({ told }: Shard) => (told.load?.reads ?? 0) + (told.load?.writes ?? 0),
  Lag: ({ lag }: Shard) => lag,
  Size: bytesOf,
};

const columns: readonly Column<Shard>[] = [
  {
    title: "Shard",
    cell: ({ id }) => (
      <span class="map-whole">
        <a href={choose({ shard: String(id) })} aria-label={`shard ${id}`} aria-current={param("shard") === String(id) || undefined}>
          {id}
        </a>
        {id === systemShard && <span class="quiet small minor"> system</span>}
      </span>
    ),
  },
  { title: "State", cell: ({ condition }) => <ConditionBadge of={condition} /> },
  {
    title: "Replicas",
    cell: ({ replicas }) => (
      <span class="map-holders">
        {replicas.map(({ node, role, told }) => (
          <span key={String(told.id)} data-role={role}>
            {role !== "follows" && (
              <Icon name={role === "leads" ? "leader" : role === "down" ? "bad" : role === "lags" ? "warn" : "busy"} />
            )}
            <Name of={node.name} max={28} />
            <span class="unseen"> {roleWords[role]} </span>
          </span>
        ))}
      </span>
    ),
  },
  { title: "Reads/s", number: true, minor: true, cell: ({ told }) => (told.load ? about(told.load.reads) : <None />) },
  { title: "Writes/s", number: true, minor: true, cell: ({ told }) => (told.load ? about(told.load.writes) : <None />) },
  { title: "Lag", number: true, cell: ({ lag }) => count(lag) },
  { title: "Size", number: true, minor: true, cell: (shard) => (bytesOf(shard) > 0 ? size(bytesOf(shard)) : <None />) },
];

/** ShardList shows one page of shards, optionally filtered by node. */
export function ShardList({ cluster, node }: { cluster: Cluster; node: Node | undefined }) {
  const order = useSignal<keyof typeof orders>("State");
  const weigh = orders[order.value];
  const all = [...cluster.shards.values()]
    .filter((shard) => node === undefined || shard.replicas.some((replica) => replica.node === node))
    .sort((a, b) => weigh(b) - weigh(a));
  const asked = Math.max(0, Number.parseInt(param("from"), 10) || 0);
  const from = asked < all.length ? asked : 0;
  const to = Math.min(all.length, from + perPage);
  const turn = (first: number) => go(here({ from: first > 0 ? String(first) : undefined }), true);
  return (
    <Card
      flush
      title={node ? ["Shards on ", <Name key="name" of={node.name} />] : "Shards"}
      tools={
        <>
          <span class="quiet small">Order by</span>
          <Choice
            label="Order by"
            of={Object.keys(orders) as (keyof typeof orders)[]}
            value={order.value}
            onChange={(chosen) => {
              order.value = chosen;
              turn(0);
            }}
          />
        </>
      }
    >
      {all.length === 0 ? (
        <Empty>This node has no replicas.</Empty>
      ) : (
        <Table label="Shards" rows={all.slice(from, to)} keyOf={({ id }) => String(id)} columns={columns} />
      )}
      {all.length > perPage && (
        <div class="pager row">
          <span class="quiet small grow">
            {count(from + 1)} to {count(to)} of {count(all.length)}
          </span>
          <button type="button" aria-disabled={from === 0} onClick={() => turn(from - perPage)}>
            <Icon name="previous" />
            Previous
          </button>
          <button type="button" aria-disabled={to === all.length} onClick={() => to < all.length && turn(to)}>
            Next
            <Icon name="next" />
          </button>
        </div>
      )}
    </Card>
  );
}
