import { useSignal } from "@preact/signals";
import { ChangeKind, type Trigger, TriggerService, TriggerState } from "#sdk/gen/flotilla/v1/trigger_pb.js";
import { may, namespace } from "../../access.js";
import { api } from "../../session.js";
import { spell, unspell } from "../../text.js";
import { ActDialog, ask, openDialog } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { bound, CheckField, TextField } from "../../ui/form.js";
import { Name, None } from "../../ui/values.js";

const kindLabels = new Map([
  [ChangeKind.PUT, "Send writes"],
  [ChangeKind.DELETE, "Send deletions"],
  [ChangeKind.EXPIRE, "Send expirations"],
]);

export function kindName(kind: ChangeKind): string {
  return (ChangeKind[kind] ?? "unknown").toLowerCase();
}

/** TriggerForm creates a trigger, or edits the given one. */
export function TriggerForm({ of: current }: { of?: Trigger }) {
  const old = current?.settings;
  const name = useSignal(current?.name ?? "");
  const prefix = useSignal(spell(old?.prefix ?? ""));
  const queue = useSignal(old?.queue ?? "");
  const chosen = useSignal(old?.kinds.length ? old.kinds : [...kindLabels.keys()]);
  const values = useSignal(old?.includeValues ?? false);
  const kinds = chosen.value.length === kindLabels.size ? [] : chosen.value;
  const settings = { prefix: unspell(prefix.value), queue: queue.value, kinds, includeValues: values.value };
  const request = { namespace: namespace.value, name: name.value, settings, ifVersion: current?.version ?? 0n };
  const choice = (kind: ChangeKind) =>
    bound(chosen.value.includes(kind), (on) => {
      chosen.value = on ? [...chosen.value, kind] : chosen.value.filter((other) => other !== kind);
    });
  return (
    <ActDialog
      title={
        current ? (
          <>
            Edit <Name of={current.name} />
          </>
        ) : (
          "New trigger"
        )
      }
      verb={current ? "Save trigger" : "Create trigger"}
      body={
        <>
          {!current && <TextField label="Name" value={name} required />}
          <TextField label="Key prefix" value={prefix} hint="For example, users/. An empty prefix selects all keys." />
          <TextField label="Queue" value={queue} required hint="A FIFO queue delivers each key's changes in order." />
          {[...kindLabels].map(([kind, label]) => (
            <CheckField key={kind} label={label} value={choice(kind)} />
          ))}
          <CheckField label="Include values" value={values} hint="Up to 16 KiB. The queue's consumers can then read them." />
        </>
      }
      problem={chosen.value.length === 0 ? "Select at least one kind of change." : undefined}
      command={changeCommand("trigger set", [request.name, settings.prefix, settings.queue], {
        // The command keeps omitted settings, so an edit must also name those that it clears.
        kinds: (kinds.length > 0 || current !== undefined) && kinds.map(kindName).join(","),
        "include-values": values.value,
        "include-values=false": current !== undefined && !values.value,
      })}
      run={async (requestId) => {
        await api.unary(TriggerService.method.setTrigger, { ...request, requestId });
        return "The trigger was saved.";
      }}
    />
  );
}

export function TriggerActions({ of: trigger }: { of: Trigger }) {
  const { name, settings, state } = trigger;
  if (!settings || !may("queue-send", name)) {
    return <None />;
  }
  const maySet = may("queue-send", settings.queue) && may("watch", settings.prefix);
  const named = { namespace: namespace.value, name };
  const button = (verb: string, onClick: () => void) => (
    <button type="button" onClick={onClick} aria-label={`${verb} ${spell(name)}`}>
      {verb}
    </button>
  );
  const action = (verb: string, effect: string, call: (request: typeof named & { requestId: string }) => Promise<unknown>) =>
    button(verb, () =>
      ask({
        title: (
          <>
            {verb} <Name of={name} />?
          </>
        ),
        verb,
        body: <p>{effect}</p>,
        command: changeCommand(`trigger ${verb.toLowerCase()}`, [name]),
        ...(verb === "Delete" && { confirm: name }),
        run: async (requestId) => {
          await call({ ...named, requestId });
          return `The trigger was ${verb.toLowerCase()}d.`;
        },
      }),
    );
  const { pauseTrigger, resumeTrigger, deleteTrigger } = TriggerService.method;
  const pause = action("Pause", "Changes are kept until you resume it, as long as they fit into its backlog.", (request) =>
    api.unary(pauseTrigger, request),
  );
  const resume = action("Resume", "It continues with its oldest unsent change, and pauses if your credential is revoked.", (request) =>
    api.unary(resumeTrigger, request),
  );
  const remove = action("Delete", "Unsent changes are never sent. Earlier messages stay in the queue.", (request) =>
    api.unary(deleteTrigger, request),
  );
  const acceptGap = button("Accept gap", () =>
    ask({
      title: (
        <>
          Accept the gap in <Name of={name} />?
        </>
      ),
      verb: "Accept gap",
      body: <p>Changes were lost because its backlog was full. It sends what it has kept, reports the gap in a message, and continues.</p>,
      command: changeCommand("trigger resume", [name], { "accept-gap": true }),
      run: async (requestId) => {
        await api.unary(resumeTrigger, { ...named, requestId, acceptGap: true });
        return "The trigger was resumed.";
      },
    }),
  );
  const stopped = state === TriggerState.OVERFLOWED ? acceptGap : state === TriggerState.PAUSED && resume;
  return (
    <>
      {maySet && button("Edit", () => openDialog(<TriggerForm of={trigger} />))} {stopped ? maySet && stopped : pause} {remove}
    </>
  );
}
