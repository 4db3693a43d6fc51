import { type Trigger, TriggerPauseReason, TriggerService, TriggerState } from "#sdk/gen/flotilla/v1/trigger_pb.js";
import { prefixesOf } from "../../access.js";
import { count, counted, msOf, span } from "../../format.js";
import { read } from "../../poll.js";
import { href, param } from "../../route.js";
import { openDialog } from "../../ui/act.js";
import { command } from "../../ui/command.js";
import { Filter, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Badge, Name, None } from "../../ui/values.js";
import { kindName, TriggerActions, TriggerForm } from "./actions.js";

const seenBy = ["inspect", "queue-send"] as const;

export function TriggersPage() {
  const listed = useListing(seenBy, ({ prefix }, signal) => read(TriggerService.method.listTriggers, { prefix }, signal));
  return (
    <Page
      title="Triggers"
      lead="Triggers send a message to a queue for each change under a key prefix."
      tools={
        <>
          <Filter label="Filter by name prefix" actions={seenBy} />
          {prefixesOf("queue-send").length > 0 && prefixesOf("watch").length > 0 && (
            <button type="button" class="primary" onClick={() => openDialog(<TriggerForm />)}>
              New trigger
            </button>
          )}
        </>
      }
    >
      <Card flush>
        <Loaded of={listed}>
          {({ triggers }) =>
            triggers.length === 0 ? (
              <Empty command={param("prefix") ? undefined : command("trigger set", ["index", "users/", "reindex"])}>
                {param("prefix") ? "No triggers match this prefix." : "There are no triggers here."}
              </Empty>
            ) : (
              <Table
                label="Triggers"
                rows={triggers}
                keyOf={({ name }) => name}
                stacks
                columns={[
                  { title: "Trigger", cell: ({ name }) => <Name of={name} /> },
                  { title: "Keys", minor: true, cell: keysOf },
                  { title: "Sends to", minor: true, cell: queueOf },
                  { title: "State", cell: stateOf },
                  { title: "Lag", cell: lagOf },
                  { title: "Sent", number: true, minor: true, cell: ({ settings, sent }) => (settings ? count(sent) : <None />) },
                  { title: "Actions", number: true, wide: true, cell: (trigger) => <TriggerActions of={trigger} /> },
                ]}
              />
            )
          }
        </Loaded>
      </Card>
    </Page>
  );
}

// A trigger has no settings if the credential may not read it.

function keysOf({ settings }: Trigger) {
  return settings ? (
    <>
      {settings.prefix.length > 0 ? <Name of={settings.prefix} /> : "all keys"}{" "}
      <span class="quiet">{settings.kinds.map(kindName).join(", ")}</span>
    </>
  ) : (
    <None />
  );
}

function queueOf({ settings }: Trigger) {
  return settings ? (
    <a href={href("queues", { name: settings.queue })}>
      <Name of={settings.queue} />
    </a>
  ) : (
    <None />
  );
}

const pausedWords: Partial<Record<TriggerPauseReason, string>> = {
  [TriggerPauseReason.CREDENTIAL_REVOKED]: "paused: credential revoked",
  [TriggerPauseReason.RESTORED]: "paused after a restore",
};

function stateOf({ state, pauseReason }: Trigger) {
  switch (state) {
    case TriggerState.ACTIVE:
      return <Badge tone="good">active</Badge>;
    case TriggerState.PAUSED:
      return (
        <Badge tone="warn" icon="paused">
          {pausedWords[pauseReason] ?? "paused"}
        </Badge>
      );
    case TriggerState.OVERFLOWED:
      return <Badge tone="bad">overflowed: changes lost</Badge>;
    case TriggerState.QUEUE_FULL:
      return <Badge tone="bad">queue full</Badge>;
    case TriggerState.NAMESPACE_FULL:
      return <Badge tone="bad">namespace nearly full</Badge>;
    default:
      return <None />;
  }
}

function lagOf({ settings, lag, lagRevisions, backlogChanges, gaps }: Trigger) {
  const saved = backlogChanges > 0n ? `, ${counted(backlogChanges, "saved change")}` : "";
  return settings ? (
    <>
      {lag ? `${span(msOf(lag))}, ${counted(lagRevisions, "revision")}${saved}` : "caught up"}{" "}
      {gaps > 0n && <Badge tone="warn">{counted(gaps, "gap")}</Badge>}
    </>
  ) : (
    <None />
  );
}
