// Each write is conditional on the revision that the user saw.
import { useSignal } from "@preact/signals";
import type { Entry } from "#sdk/entry.js";
import { ConflictError } from "#sdk/errors.js";
import { KV } from "#sdk/kv.js";
import { may, namespace } from "../../access.js";
import { fromEditable } from "../../editable.js";
import { count } from "../../format.js";
import { here } from "../../route.js";
import { api } from "../../session.js";
import { indented, spell, unspell } from "../../text.js";
import { type Act, ActDialog, ask, type Effect } from "../../ui/act.js";
import { changeCommand, commandWithValue } from "../../ui/command.js";
import { Diff } from "../../ui/diff.js";
import { TextField } from "../../ui/form.js";
import { Notice } from "../../ui/page.js";
import { Name } from "../../ui/values.js";
import { type Draft, draftFrom, draftOf, keeper } from "./drafts.js";
import { invalidTtl, TtlField, ttlSeconds } from "./ttl.js";

/** writeOf saves a draft, and then shows the key. After a conflict, the draft stays open next to the other version. */
function writeOf(key: Uint8Array, draft: Draft, newKeySeconds?: number): Pick<Act, "command" | "conflict" | "next"> & Effect {
  const { base } = draft;
  const [keep, mayRead] = [keeper(spell(key)), may("read", key)];
  const value = fromEditable(draft.text, draft.format);
  const keepLease = base?.lease !== undefined;
  return {
    command: commandWithValue("kv put", key, value, {
      "if-revision": base && String(base.revision),
      "if-absent": !base,
      "keep-lease": keepLease,
      ttl: newKeySeconds !== undefined && `${newKeySeconds}s`,
    }),
    conflict: base ? undefined : "This key already exists. Open it to change its value or TTL.",
    next: here({ key: spell(key), from: undefined, to: undefined }),
    run: async ({ namespace, requestId }) => {
      try {
        await new KV(api, namespace).put(key, value, {
          requestId,
          ...(base
            ? { ifRevision: base.revision, ...(keepLease && { keepLease }) }
            : { ifAbsent: true, ...(newKeySeconds !== undefined && { ttlMs: newKeySeconds * 1000 }) }),
        });
      } catch (error) {
        // A draft would lose the TTL of a new key.
        if (!(error instanceof ConflictError && mayRead && newKeySeconds === undefined)) {
          throw error;
        }
        keep(draft);
        return undefined;
      }
      keep(undefined);
      return [<Name key="name" of={key} />, base ? " was saved." : " was created."];
    },
  };
}

export function NewKey({ prefix }: { prefix: string }) {
  const [name, text, ttl] = [useSignal(prefix), useSignal(""), useSignal("")];
  const seconds = ttlSeconds(ttl.value);
  const key = unspell(name.value.trim());
  const problem =
    key.length > 0 && !may("write", key)
      ? "You do not have permission to write this key."
      : draftOf(spell(key)) && "You are already editing this key. Save or discard that draft first.";
  return (
    <ActDialog
      title={`New key in namespace ${namespace.value}`}
      verb="Create key"
      problem={problem ?? (ttl.value.trim() !== "" && seconds === undefined ? invalidTtl : undefined)}
      body={
        <>
          <TextField label="Key" value={name} required hint="Use slashes for folders, such as flags/dark-mode." />
          <TextField label="Value" value={text} rows={6} />
          <TtlField value={ttl} optional />
        </>
      }
      {...writeOf(key, { ...draftFrom(undefined), text: text.value }, seconds)}
    />
  );
}

export function saveKey(key: Uint8Array, draft: Draft): void {
  ask({
    title: ["Save ", <Name key="name" of={key} />, "?"],
    verb: "Save",
    body: (
      <>
        <Diff before={draft.base?.value ?? new Uint8Array()} after={fromEditable(draft.text, draft.format)} />
        {indented(draft.original) !== undefined && indented(draft.text) === undefined && (
          <Notice tone="warn">The old value is a JSON object or array, but the new value is not.</Notice>
        )}
        {draft.base?.lease !== undefined && <p class="quiet">The key keeps its TTL or lease.</p>}
      </>
    ),
    ...writeOf(key, draft),
  });
}

export function deleteKey({ keyBytes: key, revision }: Entry): void {
  ask({
    title: ["Delete ", <Name key="name" of={key} />, "?"],
    verb: "Delete key",
    confirm: key,
    body: (
      <p>
        This deletes the key from namespace {namespace.value}, unless it has changed since revision {count(revision)}.
      </p>
    ),
    command: changeCommand("kv delete", [key], { "if-revision": String(revision) }),
    said: [<Name key="name" of={key} />, " was deleted."],
    run: ({ namespace, requestId }) => new KV(api, namespace).delete(key, { ifRevision: revision, requestId }),
  });
}
