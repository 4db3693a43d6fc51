import { useSignal } from "@preact/signals";
import { ChangeKind, type Trigger, TriggerService, TriggerState } from "#sdk/gen/flotilla/v1/trigger_pb.js";
import { may } from "../../access.js";
import { api } from "../../session.js";
import { spell, unspell } from "../../text.js";
import { ActDialog, ask, openDialog, type Scope } from "../../ui/act.js";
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

const trimmed = (text: string) => text.replace(/^ +| +$/g, "");

/** TriggerForm creates a trigger, or edits the given one. */
export function TriggerForm({ of: current }: { of?: Trigger }) {
  const old = current?.settings;
  const name = useSignal(current?.name ?? "");
  // Spaces around the input are dropped, so those of a stored prefix are escaped.
  const prefix = useSignal(spell(old?.prefix ?? "").replace(/^ | $/g, "\\x20"));
  const queue = useSignal(old?.queue ?? "");
  const chosen = useSignal(old?.kinds.length ? old.kinds : [...kindLabels.keys()]);
  const values = useSignal(old?.includeValues ?? false);
  const kinds = chosen.value.length === kindLabels.size ? [] : chosen.value;
  const settings = {
    prefix: unspell(trimmed(prefix.value)),
    queue: queue.value === old?.queue ? old.queue : trimmed(queue.value),
    kinds,
    includeValues: values.value,
  };
  const request = { name: current?.name ?? trimmed(name.value), settings, ifVersion: current?.version ?? 0n };
  const choice = (kind: ChangeKind) =>
    bound(chosen.value.includes(kind), (on) => {
      chosen.value = on ? [...chosen.value, kind] : chosen.value.filter((other) => other !== kind);
    });
  return (
    <ActDialog
      title={current ? ["Edit ", <Name key="name" of={current.name} />] : "New trigger"}
      verb={current ? "Save trigger" : "Create trigger"}
      body={
        <>
          {!current && <TextField label="Name" value={name} required />}
          <TextField
            label="Key prefix"
            value={prefix}
            hint="For example, users/. An empty prefix selects all keys. Write a space at either end as \x20."
          />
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
      conflict={current ? undefined : "A trigger with this name already exists."}
      said="The trigger was saved."
      run={(scope) => api.unary(TriggerService.method.setTrigger, { ...scope, ...request })}
    />
  );
}

type Change = Scope & { name: string; ifVersion: bigint; acceptGap: boolean };
const calls = {
  pause: (request: Change) => api.unary(TriggerService.method.pauseTrigger, request),
  resume: (request: Change) => api.unary(TriggerService.method.resumeTrigger, request),
  delete: (request: Change) => api.unary(TriggerService.method.deleteTrigger, request),
};

export function TriggerActions({ of: trigger }: { of: Trigger }) {
  const { name, settings, state, version } = trigger;
  if (!settings || !may("queue-send", name)) {
    return <None />;
  }
  const maySet = may("queue-send", settings.queue) && may("watch", settings.prefix);
  const button = (verb: string, onClick: () => void) => (
    <button type="button" onClick={onClick} aria-label={`${verb} ${spell(name)}`}>
      {verb}
    </button>
  );
  const action = (verb: string, change: keyof typeof calls, effect: string, acceptGap = false) =>
    button(verb, () =>
      ask({
        title: [acceptGap ? "Accept the gap in" : verb, " ", <Name key="name" of={name} />, "?"],
        verb,
        body: <p>{effect}</p>,
        command: changeCommand(`trigger ${change}`, [name], { "accept-gap": acceptGap }),
        ...(change === "delete" && { confirm: name }),
        said: `The trigger was ${change}d.`,
        run: (scope) => calls[change]({ ...scope, name, ifVersion: version, acceptGap }),
      }),
    );
  const pause = action("Pause", "pause", "Changes are kept until you resume it, as long as they fit into its backlog.");
  const resume = action("Resume", "resume", "It continues with its oldest unsent change, and pauses if your credential is revoked.");
  const remove = action("Delete", "delete", "Unsent changes are never sent. Earlier messages stay in the queue.");
  const gap = "Changes were lost because its backlog was full. It sends what it has kept, reports the gap in a message, and continues.";
  const acceptGap = action("Accept gap", "resume", gap, true);
  const stopped = state === TriggerState.OVERFLOWED ? acceptGap : state === TriggerState.PAUSED && resume;
  return (
    <>
      {maySet && button("Edit", () => openDialog(<TriggerForm of={trigger} />))} {stopped ? maySet && stopped : pause} {remove}
    </>
  );
}
