// The headline of the map: the most severe problem, and its effect on tenants.
import { clock, count, counted } from "../../format.js";
import { stale } from "../../poll.js";
import { spell } from "../../text.js";
import { Icon } from "../../ui/icon.js";
import type { Tone } from "../../ui/values.js";
import { changesOf } from "./changes.js";
import { NodeLink } from "./links.js";
import { type Cluster, type Node, type Shard, sum } from "./model.js";

interface Judgement {
  readonly tone: Tone;
  readonly headline: string;
  readonly detail: string;
}

const nodesNamed = 12;
const warningsShown = 3;

const have = (n: number) => `${counted(n, "shard")} ${n === 1 ? "has" : "have"}`;

function downWords(down: readonly Node[]): string {
  const [first] = down;
  if (down.length === 1 && first) {
    // The Unicode direction marks stop a right-to-left name from reordering the sentence.
    return `\u2068${spell(first.name)}\u2069 ${first.told.state === "dead" ? "is dead" : "is not responding"}`;
  }
  return `${count(down.length)} nodes are down`;
}

function judge(cluster: Cluster): Judgement {
  const { nodes, regions, told } = cluster;
  const shards = (test: (shard: Shard) => boolean) => [...cluster.shards.values()].filter(test).length;
  const down = nodes.filter((node) => node.down);
  const stuck = shards((shard) => !shard.hasQuorum);
  const leaderless = shards((shard) => shard.condition?.words === "no leader");
  const short = shards((shard) => shard.lacks > 0 && shard.condition?.tone === "warn");
  const served = leaderless > 0 ? `${have(leaderless)} a quorum but no leader yet.` : "All shards are available.";
  if (stuck > 0) {
    const cause = down.length > 0 ? `${downWords(down)}. ` : "";
    return { tone: "bad", headline: `${have(stuck)} no quorum`, detail: `${cause}Shards without a quorum cannot accept writes.` };
  }
  if (down.length > 0) {
    return { tone: "bad", headline: downWords(down), detail: short > 0 ? `${served} ${have(short)} too few working replicas.` : served };
  }
  if (leaderless > 0) {
    return { tone: "warn", headline: `${have(leaderless)} no leader`, detail: "Writes are blocked until a leader is elected." };
  }
  const full = nodes.filter((node) => node.told.state === "full").length;
  if (full > 0) {
    return { tone: "warn", headline: `The disk is full on ${counted(full, "node")}`, detail: served };
  }
  if (told.warnings.length > 0) {
    return { tone: "warn", headline: counted(told.warnings.length, "warning"), detail: served };
  }
  if (told.pause && !told.pause.lifted) {
    return { tone: "warn", headline: "Placement is paused", detail: `${served} No replica is moved or replaced until it is resumed.` };
  }
  const changes = changesOf(cluster).count;
  if (changes > 0) {
    return {
      tone: "busy",
      headline: changes === 1 ? "1 change is in progress" : `${count(changes)} changes are in progress`,
      detail: served,
    };
  }
  if (short > 0) {
    return { tone: "warn", headline: `${have(short)} too few replicas`, detail: served };
  }
  // A cluster in a single region does not expect to survive its loss.
  const critical = told.regions.length > 1 ? told.regions.filter((region) => !region.survivesLoss).length : 0;
  if (critical > 0) {
    return {
      tone: "warn",
      headline: "The cluster would not survive the loss of a region",
      detail: `${served} It depends on ${count(critical)} of its ${count(told.regions.length)} regions.`,
    };
  }
  const where =
    told.regions.length > 1
      ? counted(told.regions.length, "region")
      : counted(
          sum(regions, ({ zones }) => zones.length),
          "zone",
        );
  const detail =
    nodes.length === 1
      ? "A single node serves all shards. You need three nodes to tolerate a node failure."
      : `${count(nodes.length)} nodes in ${where} are up, and every shard has a leader and all its replicas.`;
  return { tone: "good", headline: "Cluster is healthy", detail };
}

export function Verdict({ cluster, at }: { cluster: Cluster; at: number }) {
  const { tone, headline, detail }: Judgement =
    stale.value === undefined || stale.value.reason !== undefined
      ? judge(cluster)
      : {
          tone: "bad",
          headline: "Cluster state is unknown",
          detail: `The node that serves this page is down, or has no quorum. The map is from ${clock(at)}; see the Status page, or try another node's console.`,
        };
  const troubled = cluster.nodes.filter(({ condition }) => condition && condition.tone !== "busy");
  const { warnings } = cluster.told;
  const lines = (list: readonly string[]) => (
    <ul>
      {list.map((warning) => (
        <li key={warning}>{spell(warning)}</li>
      ))}
    </ul>
  );
  return (
    <section class="map-verdict" data-tone={tone}>
      <Icon name={tone} />
      <div>
        <h2 aria-live="polite">{headline}</h2>
        <p>{detail}</p>
        {warnings.length > 0 && lines(warnings.slice(0, warningsShown))}
        {warnings.length > warningsShown && (
          <details>
            <summary>{counted(warnings.length - warningsShown, "more warning")}</summary>
            {lines(warnings.slice(warningsShown))}
          </details>
        )}
        {troubled.length > 0 && (
          <p class="row">
            Check
            {troubled.slice(0, nodesNamed).map((node) => (
              <NodeLink key={node.told.id} node={node} />
            ))}
            {troubled.length > nodesNamed && `and ${count(troubled.length - nodesNamed)} more`}
          </p>
        )}
      </div>
    </section>
  );
}
