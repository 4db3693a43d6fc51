import { useSignal } from "@preact/signals";
import type { Entry } from "#sdk/entry.js";
import { KV } from "#sdk/kv.js";
import { span } from "../../format.js";
import { pauseFor, usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { ActDialog, openLoaded, type Scope } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { type Bound, CheckField, TextField } from "../../ui/form.js";
import { Name } from "../../ui/values.js";

const unitSeconds: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3600, d: 86_400 };

export const invalidTtl = "Enter the TTL as a positive whole number and a unit: s, m, h or d.";

/** ttlSeconds parses a TTL such as "90s" or "1h 30m". It returns undefined if the text is invalid or zero. */
export function ttlSeconds(text: string): number | undefined {
  const part = /(\d{1,10})\s*(min|[smhd])/g;
  let seconds = 0;
  for (const [, amount, unit = ""] of text.matchAll(part)) {
    seconds += Number(amount) * (unitSeconds[unit.charAt(0)] ?? 0);
  }
  return seconds > 0 && text.replaceAll(part, "").trim() === "" ? seconds : undefined;
}

/** ttlText is the inverse of `ttlSeconds`. */
function ttlText(seconds: number): string {
  const amounts = { d: seconds / 86_400, h: (seconds / 3600) % 24, m: (seconds / 60) % 60, s: seconds % 60 };
  return Object.entries(amounts)
    .flatMap(([unit, amount]) => (amount >= 1 ? Math.floor(amount) + unit : []))
    .join(" ");
}

export function TtlField({ value, optional = false }: { value: Bound<string>; optional?: boolean }) {
  const hint = `${optional ? "Optional. " : ""}The key is deleted after this time, such as 90s, 30m, 12h or 7d.`;
  return <TextField label="TTL" value={value} hint={hint} />;
}

/** Remaining shows when a key expires. It polls, because extending a TTL does not change the key's revision. */
export function Remaining({ kv, entry }: { kv: KV; entry: Entry }) {
  const { value, error } = usePoll(
    async (signal) => {
      const found = await kv.getWithTtl(entry.keyBytes, { signal });
      return found === undefined ? "now" : found.remainingMs === undefined ? "never" : `in ${span(found.remainingMs)}`;
    },
    [entry.revision],
    { everyMs: pauseFor(entry.value.length) },
  );
  return <>{error ? "with its lease" : (value ?? "…")}</>;
}

/** changeTtl sets, changes or removes the TTL of the version that the user saw. The form starts at the time that the key has left. */
export function changeTtl(kv: KV, entry: Entry): void {
  openLoaded(
    ["TTL of ", <Name key="name" of={entry.keyBytes} />],
    async (signal) => (entry.lease === undefined ? undefined : (await kv.getWithTtl(entry.keyBytes, { signal }))?.remainingMs),
    (leftMs = 3_600_000) => <TtlForm entry={entry} initial={ttlText(Math.ceil(leftMs / 1000))} />,
  );
}

function TtlForm({ entry: { keyBytes: key, revision, lease }, initial }: { entry: Entry; initial: string }) {
  const [text, remove] = [useSignal(initial), useSignal(false)];
  const seconds = ttlSeconds(text.value) ?? 0;
  const name = <Name key="name" of={key} />;
  const condition = { "if-revision": String(revision) };
  const run = ({ namespace, requestId }: Scope) => {
    const [kv, options] = [new KV(api, namespace), { requestId, ifRevision: revision }];
    return remove.value ? kv.removeTtl(key, options) : kv.setTtl(key, seconds * 1000, options);
  };
  return (
    <ActDialog
      title={["TTL of ", name]}
      verb={remove.value ? "Remove TTL" : "Set TTL"}
      problem={remove.value || seconds > 0 ? undefined : invalidTtl}
      body={
        <>
          {!remove.value && <TtlField value={text} />}
          {lease !== undefined && <CheckField label="Never expire" value={remove} />}
          <p class="quiet">The value stays the same.{lease !== undefined && " This replaces the key's current TTL or lease."}</p>
        </>
      }
      command={
        remove.value ? changeCommand("kv remove-ttl", [key], condition) : changeCommand("kv set-ttl", [key, `${seconds}s`], condition)
      }
      said={[name, remove.value ? " no longer expires." : ` expires in ${span(seconds * 1000)}.`]}
      run={run}
    />
  );
}
