import "./map.css";
import { about, count, counted, size } from "../../format.js";
import { stale } from "../../poll.js";
import { go, param } from "../../route.js";
import { Spark } from "../../ui/chart.js";
import { Icon } from "../../ui/icon.js";
import { Loaded, Notice, Page, Stat, Stats } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { NodeDetails, Panel, ShardDetails } from "./details.js";
import { choose } from "./links.js";
import { type Cluster, totalsOf } from "./model.js";
import { ShardList } from "./shard-list.js";
import { UnderWay } from "./under-way.js";
import { type Seen, useCluster, useShardOf, useSteps } from "./use-cluster.js";
import { Verdict } from "./verdict.js";
import { Zones } from "./zones.js";

export function MapPage() {
  const seen = useCluster();
  return (
    <Page title="Map" tools={seen.value && <Find cluster={seen.value.cluster} />}>
      <Loaded of={seen}>{(value) => <ClusterMap seen={value} />}</Loaded>
    </Page>
  );
}

/** Find selects a node by name, a shard by number, or else the shard of a namespace. */
function Find({ cluster }: { cluster: Cluster }) {
  const find = (event: Event) => {
    event.preventDefault();
    const typed = String(new FormData(event.currentTarget as HTMLFormElement).get("what")).trim();
    const [, shard] = typed.match(/^(?:shard\s*)?0*(\d+)$/i) ?? [];
    if (typed === "" || cluster.nodes.some(({ name }) => name === typed)) {
      go(choose({ node: typed }));
    } else {
      go(choose(shard ? { shard } : { of: (typed.includes("/") ? typed : `${typed}/default`).toLowerCase() }));
    }
  };
  return (
    <form class="filter map-find" onSubmit={find}>
      <Icon name="search" />
      <input
        name="what"
        type="search"
        aria-label="Find a node, shard or tenant/namespace"
        placeholder="Find a node, shard or tenant"
        dir="auto"
        spellcheck={false}
        autocapitalize="off"
      />
    </form>
  );
}

function ClusterMap({ seen }: { seen: Seen }) {
  const { cluster } = seen;
  const steps = useSteps(seen);
  const [name, number, of] = [param("node"), param("shard"), param("of")];
  const found = useShardOf(of, seen);
  const node = cluster.nodes.find((one) => one.name === name);
  const shard = node ? undefined : cluster.shards.get(found.value ?? Number(number));
  const marked = node ? new Set(node.replicas.map((replica) => replica.shard)) : shard && new Set([shard.id]);
  const key = [name, number, of].join();
  return (
    <>
      <Verdict cluster={cluster} at={seen.at} />
      <div class="map" data-stale={stale.value !== undefined || undefined}>
        <div class="map-main">
          <Totals seen={seen} />
          <Zones cluster={cluster} chosen={node} marked={marked} />
        </div>
        <div class="map-side">
          {node ? (
            <NodeDetails key={key} node={node} cluster={cluster} steps={steps} />
          ) : found.error ? (
            <Panel key={key} title="Not found">
              <Notice tone="warn">
                The shard of <Name of={of} /> cannot be found: {found.error.message}
              </Notice>
            </Panel>
          ) : shard ? (
            <ShardDetails key={key} shard={shard} cluster={cluster} steps={steps} of={of} />
          ) : (
            (name || number) && (
              <Panel key={key} title="Not found">
                <Notice tone="warn">
                  The cluster has no {name ? "node" : "shard"} <Name of={name || number} />.
                </Notice>
              </Panel>
            )
          )}
          <UnderWay cluster={cluster} steps={steps} />
        </div>
        <ShardList cluster={cluster} node={node} />
      </div>
    </>
  );
}

function Totals({ seen: { cluster, rates } }: { seen: Seen }) {
  const { replicas, reads, writes, dataBytes } = totalsOf(cluster.nodes, cluster);
  const up = cluster.nodes.filter((node) => !node.down).length;
  const served = [...cluster.shards.values()].filter((shard) => shard.leader).length;
  const part = (some: number, all: number) => (
    <span>
      {count(some)} {some < all && <span class="small map-whole">of {count(all)}</span>}
    </span>
  );
  return (
    <Stats>
      <Stat label="Nodes up" tone={up < cluster.nodes.length ? "bad" : undefined} note={`${size(dataBytes)} of data`}>
        {part(up, cluster.nodes.length)}
      </Stat>
      <Stat label="Shards available" tone={served < cluster.shards.size ? "warn" : undefined} note={counted(replicas, "replica")}>
        {part(served, cluster.shards.size)}
      </Stat>
      <Stat label="Reads per second" note={<Spark label="Recent reads" values={rates.map((rate) => rate.reads)} />}>
        {about(reads)}
      </Stat>
      <Stat label="Writes per second" note={<Spark label="Recent writes" values={rates.map((rate) => rate.writes)} />}>
        {about(writes)}
      </Stat>
    </Stats>
  );
}
