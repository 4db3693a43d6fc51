// URLs of the selectable items on the map.
import { href, param } from "../../route.js";
import { Badge, Name } from "../../ui/values.js";
import type { Condition, Node } from "./model.js";

/** choose returns the map's URL with one item selected, or none. The shard list keeps its page unless it is filtered by node. */
export function choose(what: { node?: string; shard?: string; of?: string } = {}): string {
  return href("map", { ...what, from: what.node || param("node") ? undefined : param("from") });
}

export function NodeLink({ node }: { node: Node | undefined }) {
  return node === undefined ? (
    <span>a removed node</span>
  ) : (
    <a href={choose({ node: node.name })}>
      <Name of={node.name} />
    </a>
  );
}

export function ShardLink({ id }: { id: number | bigint }) {
  return (
    <a class="map-whole" href={choose({ shard: String(id) })}>
      shard {String(id)}
    </a>
  );
}

export function ConditionBadge({ of }: { of: Condition | undefined }) {
  return <Badge tone={of?.tone ?? "good"}>{of?.words ?? "well"}</Badge>;
}
