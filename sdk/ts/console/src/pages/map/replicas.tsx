// Draws a node's replicas. They are not tab stops: keyboard users select shards through the list or the search.
import { go } from "../../route.js";
import { choose } from "./links.js";
import type { Replica, Role } from "./model.js";

export const roleWords: Readonly<Record<Role, string>> = {
  leads: "leads",
  follows: "follows",
  comes: "is joining",
  goes: "is leaving",
  lags: "lags",
  down: "is down",
};

interface Props {
  readonly replicas: readonly Replica[];
  /** The highlighted shards, or undefined if nothing is selected. */
  readonly marked: ReadonlySet<number> | undefined;
}

/** Tiles draws replicas labelled with their shard numbers. */
export function Tiles({ replicas, marked }: Props) {
  return (
    <div class="map-tiles" data-wide={replicas.some(({ shard }) => shard >= 100) || undefined}>
      {replicas.map(({ shard, role, told }) => {
        const words = `shard ${shard} ${roleWords[role]}`;
        return (
          <a
            key={`${shard} ${told.id}`}
            class="map-tile"
            href={choose({ shard: String(shard) })}
            tabIndex={-1}
            title={words}
            aria-label={words}
            data-role={role}
            data-marked={marked?.has(shard) ? (marked.size === 1 ? "alone" : "among others") : undefined}
          >
            {shard}
          </a>
        );
      })}
    </div>
  );
}

const perRow = 32;

/** Dots draws hundreds of replicas with few SVG elements: one path per role, and one for the marks. */
export function Dots({ replicas, marked }: Props) {
  const paths = new Map<string, string>();
  const add = (kind: string, part: string) => paths.set(kind, (paths.get(kind) ?? "") + part);
  replicas.forEach(({ shard, role }, i) => {
    const corner = `M${(i % perRow) * 10} ${Math.floor(i / perRow) * 10}`;
    const shape = { comes: "m5 1l4 8h-8z", goes: "m1 1h8l-4 8z", lags: "m5 0l5 5l-5 5l-5-5z", down: "m2 2l6 6m0-6l-6 6" }[role as string];
    add(role, corner + (shape ?? (role === "leads" ? "m1 1h8v8h-8z" : "m2 2h6v6h-6z")));
    if (marked?.has(shard)) {
      add("marked", corner + (marked.size === 1 ? "m-2-2h14v14h-14z" : "m2 9.5h6"));
    }
  });
  const at = ({ currentTarget, clientX, clientY }: { currentTarget: Element; clientX: number; clientY: number }) => {
    const box = currentTarget.getBoundingClientRect();
    const cell = (offset: number) => Math.floor((offset / box.width) * perRow);
    return replicas[cell(clientY - box.top) * perRow + cell(clientX - box.left)];
  };
  const counts = Object.keys(roleWords).flatMap((role) => {
    const n = replicas.filter((replica) => replica.role === role).length;
    return n > 0 ? `${role}: ${n}` : [];
  });
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: the list of shards and the search do the same by keyboard
    <div
      class="map-dots"
      role="img"
      aria-label={`Replicas (${counts.join(", ")})`}
      onClick={(event) => at(event) && go(choose({ shard: String(at(event)?.shard) }))}
      onPointerMove={(event) => {
        const replica = at(event);
        event.currentTarget.title = replica ? `shard ${replica.shard} ${roleWords[replica.role]}` : "";
      }}
    >
      <svg viewBox={`0 0 ${perRow * 10} ${Math.ceil(replicas.length / perRow) * 10}`} aria-hidden="true">
        {[...paths]
          .sort(([a], [b]) => Number(a === "marked") - Number(b === "marked"))
          .map(([kind, d]) => (
            <path key={kind} data-role={kind} d={d} />
          ))}
      </svg>
    </div>
  );
}

export function Legend({ dots }: { dots: boolean }) {
  const glyphs = { leads: "■", follows: "▪", comes: "▲", goes: "▼", lags: "◆", down: "×" };
  return (
    <ul class="map-legend" aria-label="Legend">
      <li>A replica that</li>
      {(Object.keys(roleWords) as Role[]).map((role) => (
        <li key={role}>
          <span class={dots ? "map-glyph" : "map-tile"} data-role={role} data-glyph={glyphs[role]} />
          {roleWords[role]}
        </li>
      ))}
    </ul>
  );
}
