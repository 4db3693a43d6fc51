// Shows nodes by region and zone: as cards in a small cluster, and as rows in a large cluster.
import type { NodeLoad } from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import { about, count, counted, size } from "../../format.js";
import { Badge, Bar, Name, When } from "../../ui/values.js";
import { choose } from "./links.js";
import { type Cluster, type Node, totalsOf, urgency, type Zone } from "./model.js";
import { RegionHead } from "./regions.js";
import { Dots, Legend, roleWords, Tiles } from "./replicas.js";

/** With more nodes, cards would not fit on a few screens. */
const cardsMax = 18;
/** Shard numbers are hidden on nodes with more replicas than this. */
const tilesMax = 48;
/** The CPU, memory or disk utilisation at which a figure is highlighted. */
const highShare = 0.85;

interface Props {
  readonly cluster: Cluster;
  readonly chosen: Node | undefined;
  readonly marked: ReadonlySet<number> | undefined;
}

export function Zones(props: Props) {
  const { regions, nodes, told } = props.cluster;
  const lines = nodes.length > cardsMax;
  const dots = nodes.some((node) => node.replicas.length > tilesMax);
  const regional = told.regions.length > 0;
  const grid = (zones: readonly Zone[]) => (
    <div class="map-zones">
      {zones.map((zone) => (
        <section key={zone.name} class="map-zone">
          <ZoneHead zone={zone} cluster={props.cluster} Heading={regional ? "h3" : "h2"} />
          {lines ? (
            <NodeLines {...props} nodes={zone.nodes} />
          ) : (
            <div class="map-cards">
              {zone.nodes.map((node) => (
                <NodeCard key={node.told.id} {...props} node={node} dots={dots} />
              ))}
            </div>
          )}
        </section>
      ))}
    </div>
  );
  return (
    <div class="stack">
      {regional
        ? regions.map((region) => (
            <section key={region.name} class="map-region">
              <RegionHead region={region} />
              {grid(region.zones)}
            </section>
          ))
        : grid(regions.flatMap(({ zones }) => zones))}
      {!lines && <Legend dots={dots} />}
    </div>
  );
}

function ZoneHead({ zone, cluster, Heading }: { zone: Zone; cluster: Cluster; Heading: "h2" | "h3" }) {
  const { replicas, leads, reads, writes, dataBytes } = totalsOf(zone.nodes, cluster);
  const down = zone.nodes.filter((node) => node.down).length;
  return (
    <div class="map-zone-head">
      <div class="row">
        <Heading class="grow">
          {zone.name === ""
            ? "No zone"
            : [
                <span key="zone" class={zone.name.length > 6 ? "unseen" : undefined}>
                  Zone{" "}
                </span>,
                <Name key="name" of={zone.name} />,
              ]}
        </Heading>
        {down > 0 ? (
          <Badge tone="bad">
            {count(down)}/{count(zone.nodes.length)} down
          </Badge>
        ) : (
          <span class="quiet small">{counted(zone.nodes.length, "node")}</span>
        )}
      </div>
      <p>
        {counted(replicas, "replica")} · {count(leads)} led · {size(dataBytes)}
      </p>
      <p>
        {about(reads)} reads/s · {about(writes)} writes/s
      </p>
    </div>
  );
}

export function percent(share: number): string {
  return share > 0 && share < 0.01 ? "<1%" : `${Math.round(share * 100)}%`;
}

function sharesOf(load: NodeLoad): [string, number | undefined][] {
  return [
    ["CPU", load.processor],
    ["Memory", load.memoryLimitBytes > 0 ? load.memory : undefined],
    ["Disk", load.disk],
  ];
}

function Meters({ load }: { load: NodeLoad }) {
  return (
    <dl class="map-meters">
      {sharesOf(load).map(([name, share]) => (
        <div key={name} data-tone={(share ?? 0) >= highShare ? "warn" : undefined}>
          <dt>{name}</dt>
          <dd>
            {share === undefined ? size(load.memoryBytes) : percent(share)}
            <Bar share={share ?? 0} tone={(share ?? 0) >= highShare ? "warn" : undefined} />
          </dd>
        </div>
      ))}
    </dl>
  );
}

function NodeCard({ node, chosen, marked, dots }: Props & { node: Node; dots: boolean }) {
  const { told, replicas, condition } = node;
  const Drawing = dots ? Dots : Tiles;
  return (
    <article class="map-node" aria-label={node.name} data-down={node.down || undefined} data-chosen={node === chosen || undefined}>
      <div class="map-node-head">
        <a href={choose({ node: node.name })} aria-current={node === chosen || undefined}>
          <Name of={node.name} />
        </a>
        {condition ? (
          <Badge tone={condition.tone}>{condition.words}</Badge>
        ) : (
          <span class="quiet small">
            {told.hosts ? `leads ${count(replicas.filter(({ role }) => role === "leads").length)} of ${count(replicas.length)}` : "gateway"}
          </span>
        )}
      </div>
      {node.down ? (
        <p class="map-absent">
          {told.deadSince ? ["Dead for ", <When key="when" at={told.deadSince} since />] : told.silent && "Not declared dead yet."}
        </p>
      ) : told.load ? (
        <Meters load={told.load} />
      ) : (
        <p class="map-absent quiet">Load unknown.</p>
      )}
      {replicas.length > 0 && <Drawing replicas={replicas} marked={marked} />}
    </article>
  );
}

function NodeLines({ nodes, chosen, marked }: Props & { nodes: readonly Node[] }) {
  return (
    <ul class="map-lines">
      <li class="map-lines-head" aria-hidden="true">
        <span>Node</span>
        <span>CPU·mem·disk</span>
        <span>Leads</span>
      </li>
      {[...nodes]
        .sort((a, b) => urgency(b) - urgency(a))
        .map((node) => {
          const { told, replicas, condition } = node;
          const shared = node === chosen ? [] : replicas.filter(({ shard }) => marked?.has(shard));
          const shares = told.load && !node.down ? sharesOf(told.load) : [];
          const words = shares.map(([name, share]) => `${name} ${share === undefined ? "unknown" : percent(share)}`).join(", ");
          return (
            <li
              key={told.id}
              data-down={node.down || undefined}
              data-chosen={node === chosen || undefined}
              data-marked={shared.length > 0 || undefined}
            >
              <span>
                <a href={choose({ node: node.name })} aria-current={node === chosen || undefined}>
                  <Name of={node.name} />
                </a>
              </span>
              {condition ? (
                <Badge tone={condition.tone}>{condition.words}</Badge>
              ) : (
                <>
                  <span class="map-shares" role="img" aria-label={words || "load unknown"} title={words}>
                    {shares.map(([name, share = 0]) => (
                      <Bar key={name} share={share} tone={share >= highShare ? "warn" : undefined} />
                    ))}
                  </span>
                  {shared[0] ? (
                    <span class="number map-mark">{chosen ? `shares ${count(shared.length)}` : roleWords[shared[0].role]}</span>
                  ) : (
                    <span class="number quiet">
                      <span class="unseen">leads </span>
                      {replicas.filter(({ role }) => role === "leads").length}/{replicas.length}
                    </span>
                  )}
                </>
              )}
            </li>
          );
        })}
    </ul>
  );
}
