import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { encode } from "#sdk/bytes.js";
import { merge } from "../merge.js";
import { Diff } from "./diff.js";
import { Notice } from "./page.js";
import { Value } from "./value.js";

interface ConflictProps {
  /** The text that both edits started from. */
  readonly original: string;
  /** The text that is stored now, or undefined if it was deleted. */
  readonly theirs: string | undefined;
  readonly mine: string;
  /** False if the texts only describe the values, so that a merged text could not be saved. */
  readonly mergeable?: boolean;
  /** Continues the edit with this text, based on the concurrent version. It must not save anything yet. */
  readonly onResolve: (text: string) => void;
  /** Replaces the merge of texts, for a form that can merge its own fields. */
  readonly onMerge?: (() => void) | undefined;
  /** A sentence that says who changed what. */
  readonly children: ComponentChildren;
}

/** Conflict shows a concurrent change next to an editor, which must not save until the user has resolved it. */
export function Conflict({ original, theirs, mine, mergeable = true, onResolve, onMerge, children }: ConflictProps) {
  const [before, after] = useMemo(() => [encode(original), encode(theirs ?? "")], [original, theirs]);
  const whole = useSignal(false);
  const merges = mergeable && theirs !== undefined;
  const merged = useMemo(() => (merges && original !== "" ? merge(original, mine, theirs) : undefined), [merges, original, mine, theirs]);
  const applyMerge = onMerge ?? (merged === undefined ? undefined : () => onResolve(merged));
  if (merges && theirs === mine) {
    // This is usually the user's own change, whose response was lost.
    return (
      <Notice tone="good">
        The stored version already matches your draft.{" "}
        <button type="button" onClick={() => onResolve(mine)}>
          Continue editing
        </button>
      </Notice>
    );
  }
  return (
    <>
      <Notice tone="bad">{children} Your draft is unchanged.</Notice>
      {theirs !== undefined && (mergeable || theirs !== original) && (
        <>
          <h3>Their changes</h3>
          <Diff before={before} after={after} />
          <details onToggle={(event) => (whole.value = event.currentTarget.open)}>
            <summary>Their whole version</summary>
            {whole.value && <Value of={after} name="theirs" />}
          </details>
        </>
      )}
      {theirs !== undefined && !applyMerge && (
        <p class="quiet">The changes cannot be merged automatically. Copy what you need into your draft, then keep your changes.</p>
      )}
      <div class="row end">
        <button type="button" onClick={() => onResolve(mine)}>
          Keep only my changes
        </button>
        {applyMerge && (
          <button type="button" class="primary" onClick={applyMerge}>
            Merge their changes
          </button>
        )}
      </div>
    </>
  );
}
