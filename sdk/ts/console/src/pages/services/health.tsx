import { Health, type Instance } from "#sdk/gen/flotilla/v1/registry_pb.js";
import { count } from "../../format.js";
import { Badge } from "../../ui/values.js";

/** Sorted by severity, worst first. */
export const states = ["critical", "doubtful", "warning", "passing"] as const;
export type State = (typeof states)[number];
export type Tally = Partial<Record<State, number>>;

const tones = { critical: "bad", doubtful: "busy", warning: "warn", passing: "good" } as const;

export function stateOf({ health, doubtful }: Instance): State {
  return health === Health.CRITICAL ? "critical" : doubtful ? "doubtful" : health === Health.WARNING ? "warning" : "passing";
}

export function StateBadge({ of }: { of: Instance }) {
  return (
    <Badge tone={tones[stateOf(of)]}>
      {stateOf(of)}
      {of.doubtful && stateOf(of) !== "doubtful" && ", doubtful"}
    </Badge>
  );
}

/** Overall shows a service's health. Clients use all instances that are not critical. */
export function Overall({ instances, critical }: { instances: number; critical: number }) {
  if (critical === 0 && instances > 0) {
    return <Badge tone="good">healthy</Badge>;
  }
  return critical === instances ? <Badge tone="bad">down</Badge> : <Badge tone="warn">{count(critical)} failing</Badge>;
}

/** Above this count, instances are drawn as a stacked bar. */
const dotsMax = 24;

/** Dots draws instances with a different shape for each state. The caller must show the counts next to it. */
export function Dots({ tally }: { tally: Tally }) {
  const parts = [...states].reverse().flatMap((state) => (tally[state] ? [{ state, n: tally[state] }] : []));
  const total = parts.reduce((sum, { n }) => sum + n, 0);
  return (
    <span class={total > dotsMax ? "service-shares" : "service-dots"} aria-hidden="true">
      {parts.map(({ state, n }) =>
        total > dotsMax ? (
          <i key={state} data-tone={tones[state]} style={{ flexGrow: n }} />
        ) : (
          Array.from({ length: n }, (_, i) => <i key={state + i} data-tone={tones[state]} />)
        ),
      )}
    </span>
  );
}
