import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { FlotillaError } from "#sdk/errors.js";
import { ActDialog } from "../../ui/act.js";
import { CheckField, TextField } from "../../ui/form.js";
import { Facts, Notice } from "../../ui/page.js";
import { Name } from "../../ui/values.js";

/** A list as it was read from the server. */
export interface Stored {
  readonly entries: readonly string[];
  readonly version: bigint;
}

export interface Change {
  readonly entries: string[];
  readonly ifVersion: bigint;
  readonly force: boolean;
}

export type Difference = Readonly<Record<"remove" | "add", string[]>>;

interface ListEditorProps {
  readonly title: string;
  readonly label: string;
  readonly hint: ComponentChildren;
  /** The name to type before the list is cleared, or saved despite a lockout. */
  readonly owner: string;
  /** What an empty list means. */
  readonly ifEmpty: string;
  readonly opened: Stored;
  readonly read: () => Promise<Stored>;
  readonly save: (change: Change) => Promise<unknown>;
  readonly command: (change: Change, difference: Difference) => string;
  readonly children?: ComponentChildren;
}

const without = (list: readonly string[], others: readonly string[]) => list.filter((entry) => !others.includes(entry));

/** ListEditor is the dialog for a setting that is replaced as a whole. It never overwrites a change that the user has not seen. */
export function ListEditor({ title, label, hint, owner, ifEmpty, opened, read, save, command, children }: ListEditorProps) {
  const base = useSignal(opened);
  const text = useSignal(opened.entries.join("\n"));
  const theirs = useSignal<Stored | undefined>(undefined);
  const lockout = useSignal<{ text: string; address: string | undefined } | undefined>(undefined);
  const forced = useSignal(false);

  const entries = [...new Set(text.value.replace(/#.*/g, "").match(/[^\s,]+/g))];
  // The server's verdict, and the user's consent, apply only to the text that was submitted.
  const locksOut = lockout.value?.text === text.value;
  const change = { entries, ifVersion: base.value.version, force: locksOut && forced.value };
  const clears = entries.length === 0 && base.value.entries.length > 0;

  const run = async () => {
    const submitted = text.value;
    try {
      await save(change);
    } catch (error) {
      if (error instanceof FlotillaError && error.reason === "LOCKOUT") {
        lockout.value = { text: submitted, address: error.metadata["address"] };
        forced.value = false;
        throw new Error("The list was not saved.");
      }
      if (!(error instanceof FlotillaError && error.reason === "VERSION_MISMATCH")) {
        throw error;
      }
      const current = await read();
      // An equal list is not a conflict: the response to an earlier attempt may have been lost.
      if (current.entries.join() !== entries.join()) {
        theirs.value = current;
        throw new Error("The list was not saved.");
      }
    }
    return "The list is saved. It takes effect within two seconds.";
  };

  const added = without(theirs.value?.entries ?? [], base.value.entries);
  const removed = without(base.value.entries, theirs.value?.entries ?? []);
  const merge = (event: { currentTarget: HTMLButtonElement }) => {
    event.currentTarget.form?.querySelector("textarea")?.focus(); // the button is about to disappear
    text.value = [...without(entries, removed), ...without(added, entries)].join("\n");
    base.value = theirs.value ?? base.value;
    theirs.value = undefined;
  };
  const listed = (list: string[]) => (list.length > 0 ? <Name of={list.join(", ")} max={20_000} /> : undefined);

  return (
    <ActDialog
      title={title}
      verb="Save"
      command={command(change, { remove: without(base.value.entries, entries), add: without(entries, base.value.entries) })}
      run={run}
      problem={theirs.value && "The list was not saved. Merge their changes, then review it and save again."}
      {...((clears || change.force) && { confirm: owner })}
      body={
        <>
          <TextField label={label} hint={hint} value={text} rows={6} />
          {children}
          {clears && <Notice tone="warn">{ifEmpty}</Notice>}
          {theirs.value && (
            <>
              <p>
                <strong>Someone else changed this list while you were editing.</strong> Your draft is unchanged.
              </p>
              <Facts of={{ "They added": listed(added), "They removed": listed(removed) }} />
              <div class="row">
                <button type="button" class="primary" onClick={merge}>
                  Merge their changes
                </button>
              </div>
            </>
          )}
          {locksOut && (
            <>
              <Notice tone="bad">This list would lock you out. Add your address, {lockout.value?.address}, to keep your access.</Notice>
              <CheckField
                label="Save anyway and lock me out"
                hint="You will need an allowed network, or the operator, to undo this."
                value={forced}
              />
            </>
          )}
        </>
      }
    />
  );
}
