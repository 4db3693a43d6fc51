import { useEffect, useMemo, useRef } from "preact/hooks";
import type { Entry } from "#sdk/entry.js";
import { may } from "../../access.js";
import { formatHint } from "../../editable.js";
import { count } from "../../format.js";
import { spell } from "../../text.js";
import { Conflict } from "../../ui/conflict.js";
import { bound, DraftButtons, TextField } from "../../ui/form.js";
import { Notice } from "../../ui/page.js";
import { saveKey } from "./actions.js";
import { type Draft, draftFrom, keeper } from "./drafts.js";

/** KeyEditor edits a draft. `current` is the stored version, or undefined if the key does not exist. */
export function KeyEditor({ name, draft, current }: { name: Uint8Array; draft: Draft; current: Entry | undefined }) {
  const keep = keeper(spell(name));
  const form = useRef<HTMLFormElement>(null);
  const focus = () => form.current?.querySelector("textarea")?.focus();
  useEffect(focus, []);
  const theirs = useMemo(() => draftFrom(current), [current]);
  const conflict = current?.revision !== draft.base?.revision;
  const allowed = may("write", name);
  const resolve = (text: string) => {
    keep({ ...theirs, text, format: draft.format });
    focus();
  };
  const review = (event: Event) => {
    event.preventDefault();
    saveKey(name, draft);
  };
  return (
    <form ref={form} class="stack" onSubmit={review}>
      <TextField
        label={conflict ? "Your value" : "Value"}
        rows={conflict ? 6 : 12}
        value={bound(draft.text, (text) => keep({ ...draft, text }))}
        hint={formatHint(draft.format)}
      />
      {conflict && (
        <Conflict
          original={draft.original}
          theirs={current && theirs.text}
          mine={draft.text}
          mergeable={theirs.format.encoding === draft.format.encoding}
          onResolve={resolve}
        >
          {current === undefined
            ? `The key was deleted while you were editing. Saving creates it again${draft.base?.lease === undefined ? "" : ", without a TTL or lease"}.`
            : draft.base === undefined
              ? "This key already exists."
              : `Someone else changed this key at revision ${count(current.revision)}.`}
        </Conflict>
      )}
      {!allowed && <Notice tone="warn">You do not have permission to write this key.</Notice>}
      <DraftButtons draft={draft} onDiscard={() => keep(undefined)} verb="Review and save" disabled={conflict || !allowed} />
    </form>
  );
}
