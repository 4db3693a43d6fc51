// Running and pending changes, and the past and planned placement steps.
import type { ComponentChildren } from "preact";
import type { NamespaceMove, PlacementPause, PlacementStep } from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import { count, counted } from "../../format.js";
import type { Polled } from "../../poll.js";
import { spell } from "../../text.js";
import { Command, command } from "../../ui/command.js";
import { Icon, type IconName } from "../../ui/icon.js";
import { Card, Loaded } from "../../ui/page.js";
import { Bar, Name, When } from "../../ui/values.js";
import { changesOf } from "./changes.js";
import { NodeLink, ShardLink } from "./links.js";
import type { Cluster } from "./model.js";
import type { Steps } from "./use-cluster.js";

const shownOfKind = 5;

const replicaWords: Readonly<Record<string, string>> = {
  first: "starts",
  adding: "is being added",
  catching_up: "is catching up",
  caught_up: "has caught up",
  promoting: "is being promoted",
  removing: "is being removed",
};

/** replicaState describes the progress of a non-voting replica. */
export function replicaState(state: string): string {
  return replicaWords[state] ?? state;
}

function Item(props: { icon?: IconName; done?: number | bigint; of?: number | bigint; unit?: string; children: ComponentChildren }) {
  const { icon = "arrow", done = 0, of = 0, unit } = props;
  return (
    <li>
      <Icon name={icon} />
      <div>
        {props.children}
        {of > 0 && (
          <div class="map-progress">
            <Bar share={Number(done) / Number(of)} />
            {count(done)} of {count(of)} {unit}
          </div>
        )}
      </div>
    </li>
  );
}

/** some renders the first few items of a list, and a count of the rest. */
function some<T>(list: readonly T[], noun: string, draw: (one: T) => ComponentChildren) {
  return (
    <>
      {list.slice(0, shownOfKind).map(draw)}
      {list.length > shownOfKind && <li class="quiet">and {counted(list.length - shownOfKind, `more ${noun}`)}</li>}
    </>
  );
}

function Pause({ pause }: { pause: PlacementPause }) {
  return (
    <>
      <p>
        <strong>{pause.lifted ? "Placement will pause again after the pending steps." : "Placement is paused."}</strong>{" "}
        <Name of={pause.by} /> paused it <When at={pause.since} />
        {pause.reason && ": "}
        <Name of={pause.reason} max={256} />
      </p>
      <Command text={command("placement resume")} />
    </>
  );
}

export function MoveItem({ move }: { move: NamespaceMove }) {
  const { fromShard, toShard, state } = move;
  const copying = state === "copying";
  return (
    <Item icon={state === "given_up" ? "warn" : "arrow"} done={move.keysDone} of={copying ? move.keys : 0} unit="keys">
      <Name of={`${move.tenant}/${move.namespace}`} />{" "}
      {toShard === 0n ? (
        "is being backed up"
      ) : (
        <>
          {state === "given_up" ? "is no longer moving" : fromShard === 0n ? "is being restored" : copying ? "is moving" : "has moved"}
          {fromShard !== 0n && [" from ", <ShardLink key="from" id={fromShard} />]} to <ShardLink id={toShard} />
        </>
      )}
      {move.reason && <div class="quiet">{spell(move.reason)}</div>}
    </Item>
  );
}

export function UnderWay({ cluster, steps }: { cluster: Cluster; steps: Polled<Steps> }) {
  const { drains, removals, moved, replicas, waits, count: changes } = changesOf(cluster);
  const { pause, moves } = cluster.told;
  const plan = steps.value?.plan;
  const planned = plan?.steps ?? [];
  return (
    <>
      <Card title="In progress">
        {pause && <Pause pause={pause} />}
        {changes + waits.length + moves.length === 0 ? (
          <p class="quiet">No moves in progress{plan && planned.length === 0 && " or planned"}.</p>
        ) : (
          <ul class="map-list">
            {some(drains, "drain", (node) => {
              const { replicas: had = 0, left = 0 } = node.told.drain ?? {};
              return (
                <Item key={node.told.id} done={Math.max(0, had - left)} of={had} unit="replicas">
                  <NodeLink node={node} /> is being drained
                </Item>
              );
            })}
            {some(moves, "namespace", (move) => (
              <MoveItem key={`${move.tenant}/${move.namespace}`} move={move} />
            ))}
            {some(removals, "shard", ({ id, told }) => {
              const { namespaces = 0n, left = 0n } = told.removal ?? {};
              return (
                <Item key={id} done={namespaces > left ? namespaces - left : 0} of={namespaces} unit="namespaces">
                  <ShardLink id={id} /> is being removed
                </Item>
              );
            })}
            {some(moved, "move", ({ id, told }) => (
              <Item key={id}>
                <ShardLink id={id} /> is moving from <NodeLink node={cluster.nodesById.get(told.move?.fromNodeId ?? "")} /> to{" "}
                <NodeLink node={cluster.nodesById.get(told.move?.toNodeId ?? "")} />
              </Item>
            ))}
            {some(replicas, "replica", ({ shard, node, told }) => (
              <Item key={`${shard} ${told.id}`}>
                <ShardLink id={shard} /> on <NodeLink node={node} /> {replicaState(told.state)}
                {told.state === "catching_up" &&
                  told.load &&
                  told.load.behind > 0 &&
                  `, ${counted(told.load.behind, "entry", "entries")} behind`}
              </Item>
            ))}
            {some(waits, "reason", ([reason, list]) => {
              const others = new Set(list.map(({ shard }) => shard)).size - 1;
              return (
                <Item key={reason} icon="busy">
                  <ShardLink id={list[0]?.shard ?? 0} /> {others > 0 ? `and ${count(others)} more are waiting` : "is waiting"}:{" "}
                  {spell(reason)}
                </Item>
              );
            })}
          </ul>
        )}
        {planned.length > 0 && (
          <>
            <h3>Planned next</h3>
            <StepList steps={planned.slice(0, shownOfKind)} />
            {planned.length > shownOfKind && <Command text={command("placement plan")} />}
          </>
        )}
      </Card>
      <Card title="Latest steps">
        <Loaded of={steps}>
          {({ taken }) =>
            taken.length > 0 ? <StepList steps={taken.slice(0, shownOfKind)} folded /> : <p class="quiet">No placement steps yet.</p>
          }
        </Loaded>
      </Card>
    </>
  );
}

/** StepList shows the planner's step descriptions, which have the form "action: reason". Expanding a collapsed step shows its reason. */
export function StepList({ steps, folded = false }: { steps: readonly PlacementStep[]; folded?: boolean }) {
  return (
    <ul class="map-steps">
      {steps.map((step, i) => {
        const [what, ...why] = spell(step.text).split(": ");
        if (folded && why.length > 0) {
          return (
            <li key={`${step.time?.seconds} ${step.text}`}>
              <details>
                <summary>
                  {what}{" "}
                  <span class="quiet small">
                    · <When at={step.time} />
                  </span>
                </summary>
                <span class="quiet">{why.join(": ")}</span>
              </details>
            </li>
          );
        }
        return (
          <li key={i}>
            {what}
            <span class="quiet">
              {why.length > 0 && `: ${why.join(": ")}`} {step.time && ["· ", <When key="when" at={step.time} />]}
            </span>
          </li>
        );
      })}
    </ul>
  );
}
