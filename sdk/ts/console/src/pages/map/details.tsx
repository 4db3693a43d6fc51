// Details of the selected node or shard.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { PlacementStep } from "#sdk/gen/flotilla/admin/v1/placement_pb.js";
import { about, count, counted, size } from "../../format.js";
import type { Polled } from "../../poll.js";
import { go, href } from "../../route.js";
import { spell } from "../../text.js";
import { Command, command } from "../../ui/command.js";
import { Facts, Loaded, Notice } from "../../ui/page.js";
import { Badge, Name, When } from "../../ui/values.js";
import { ConditionBadge, choose, NodeLink } from "./links.js";
import { type Cluster, type Node, type Replica, type Shard, systemShard, totalsOf } from "./model.js";
import { roleWords } from "./replicas.js";
import { MoveItem, replicaState, StepList } from "./under-way.js";
import type { Steps } from "./use-cluster.js";
import { percent } from "./zones.js";

const stepsShown = 4;

/** A Panel takes the focus, which scrolls it into view on a phone, and restores the focus when it closes. */
export function Panel({ title, state, children }: { title: string; state?: ComponentChildren; children: ComponentChildren }) {
  const heading = useRef<HTMLHeadingElement>(null);
  const opener = useRef(document.activeElement);
  useEffect(() => heading.current?.focus(), []);
  const close = () => {
    const back = opener.current?.isConnected && opener.current !== document.body ? opener.current : document.querySelector("h1");
    (back as HTMLElement | null)?.focus();
    go(choose());
  };
  return (
    <section class="card map-panel" aria-label="Details" onKeyDown={({ key }) => key === "Escape" && close()}>
      <div class="card-head">
        <div class="row">
          <h2 ref={heading} tabIndex={-1}>
            <Name of={title} />
          </h2>
          {state}
        </div>
        <button type="button" class="bare" onClick={close}>
          Close
        </button>
      </div>
      <div class="card-body stack">{children}</div>
    </section>
  );
}

function Section({ title, steps }: { title: string; steps: readonly PlacementStep[] }) {
  return steps.length === 0 ? null : (
    <>
      <h3>{title}</h3>
      <StepList steps={steps.slice(0, stepsShown)} />
    </>
  );
}

export function NodeDetails({ node, cluster, steps }: { node: Node; cluster: Cluster; steps: Polled<Steps> }) {
  const { told } = node;
  const { drain } = told;
  const load = node.down ? undefined : told.load;
  const { replicas, leads, reads, writes } = totalsOf([node], cluster);
  const here = (step: PlacementStep) => step.nodeId === told.id;
  const [advice, verb] =
    told.state === "dead"
      ? ["Restart the node. If it is permanently lost, remove it to replace its replicas now:", "node remove"]
      : drain
        ? ["To allow replicas on this node again:", "placement undrain"]
        : ["To move its replicas to other nodes:", "placement drain"];
  return (
    <Panel title={node.name} state={<ConditionBadge of={node.condition} />}>
      <Facts
        of={{
          Region: told.region && <Name of={told.region} />,
          Zone: told.zone && <Name of={told.zone} />,
          "Dead for": told.deadSince && <When at={told.deadSince} since />,
          Replicas: told.hosts ? count(replicas) : "none (gateway)",
          Leads: told.hosts && count(leads),
          "Reads/s": load && about(reads),
          "Writes/s": load && about(writes),
          CPU: load && percent(load.processor),
          Memory: load && `${size(load.memoryBytes)}${load.memoryLimitBytes > 0 ? ` of ${size(load.memoryLimitBytes)}` : ""}`,
          Disk: load && `${size(load.dataBytes)} of data, ${size(load.diskFreeBytes)} free`,
          Damage: load?.damage || undefined,
          "Last scrub": load?.scrubbedAt && <When at={load.scrubbedAt} />,
          Drain: drain && (
            <>
              {count(drain.left)} of {counted(drain.replicas, "replica")} left; started by <Name of={drain.by} /> <When at={drain.since} />
            </>
          ),
          ID: <span class="mono name">{told.id}</span>,
        }}
      />
      <Loaded of={steps}>
        {({ taken, plan }) => (
          <>
            <Section title="Planned next" steps={plan.steps.filter(here)} />
            <Section title="Latest steps here" steps={taken.filter(here)} />
          </>
        )}
      </Loaded>
      {(told.hosts || told.state === "dead") && (
        <>
          <p class="quiet small">{advice}</p>
          <Command text={command(verb, [node.name])} />
        </>
      )}
    </Panel>
  );
}

/** Why shows the placement steps that moved a replica to its node and made it the leader. */
function Why({ replica, taken }: { replica: Replica; taken: readonly PlacementStep[] }) {
  const { nodeId, id } = replica.told;
  const added = taken.find((step) => step.kind === "add" && step.nodeId === nodeId);
  // Only the shard's last such step can explain who leads it now.
  const led = taken.find((step) => step.kind === "lead");
  return (
    <>
      {added ? (
        <StepList steps={[added]} />
      ) : (
        <p class="quiet">
          {id === 1n
            ? "It is the shard's first replica."
            : "No recorded step: it was created with the shard, or before the last 1,000 steps."}
        </p>
      )}
      {replica.role === "leads" &&
        (led?.nodeId === nodeId ? (
          <StepList steps={[led]} />
        ) : (
          <p class="quiet">No known step made it the leader: it was elected, or an operator chose it.</p>
        ))}
    </>
  );
}

interface ShardProps {
  readonly shard: Shard;
  readonly cluster: Cluster;
  readonly steps: Polled<Steps>;
  /** The namespace that was searched for, as tenant/namespace, or empty. */
  readonly of: string;
}

export function ShardDetails({ shard, cluster, steps, of }: ShardProps) {
  const { load, wanted, id } = shard.told;
  const here = (step: { shard: bigint }) => step.shard === id;
  const moves = cluster.told.moves.filter(({ fromShard, toShard }) => fromShard === id || toShard === id);
  const waits = new Set(cluster.told.waits.filter(here).map(({ reason }) => reason));
  return (
    <Panel title={`Shard ${shard.id}`} state={<ConditionBadge of={shard.condition} />}>
      {of !== "" && (
        <p>
          Hosts namespace{" "}
          <a href={href("tenants", { name: of.split("/")[0] })}>
            <Name of={of} />
          </a>
          .
        </p>
      )}
      {shard.id === systemShard && <p class="quiet">The system shard stores the catalog of nodes, tenants and keys.</p>}
      <Facts
        of={{
          "Reads/s": load && about(load.reads),
          "Writes/s": load && about(load.writes),
          Log: load && `${size(Math.round(load.writtenBytes))}/s`,
          Voters: `${count(shard.voters)} of ${count(wanted)}`,
        }}
      />
      {[...waits].map((reason) => (
        <Notice key={reason} tone="busy">
          Waiting: {spell(reason)}
        </Notice>
      ))}
      {moves.length > 0 && (
        <ul class="map-list">
          {moves.slice(0, stepsShown).map((move) => (
            <MoveItem key={`${move.tenant}/${move.namespace}`} move={move} />
          ))}
        </ul>
      )}
      <h3>Placement decisions</h3>
      <Loaded of={steps}>
        {({ taken, plan }) => (
          <>
            <ul class="map-why">
              {shard.replicas.map((replica) => {
                const { node, role, told } = replica;
                return (
                  <li key={String(told.id)}>
                    <div class="row">
                      <NodeLink node={node} />
                      <Badge
                        tone={role === "down" ? "bad" : role === "lags" ? "warn" : role === "follows" ? undefined : "busy"}
                        icon={role === "leads" ? "leader" : undefined}
                      >
                        {told.state === "voter" || node.down ? roleWords[role] : replicaState(told.state)}
                      </Badge>
                      <span class="quiet">
                        {node.told.region && [<Name key="region" of={node.told.region} />, " "]}
                        {node.told.zone && ["zone ", <Name key="zone" of={node.told.zone} />]}
                        {told.load && !node.down && told.load.behind > 0 && ` · ${count(told.load.behind)} behind`}
                      </span>
                    </div>
                    <Why replica={replica} taken={taken.filter(here)} />
                  </li>
                );
              })}
            </ul>
            <Section title="Planned next" steps={plan.steps.filter(here)} />
          </>
        )}
      </Loaded>
      <Command text={command("placement explain", [String(shard.id)])} />
    </Panel>
  );
}
