// Every change goes through an ActDialog, which says what will happen, shows the equivalent command, and waits for confirmation.
import { signal, useSignal } from "@preact/signals";
import { type ComponentChildren, Fragment } from "preact";
import { useEffect, useMemo } from "preact/hooks";
import { FlotillaError } from "#sdk/errors.js";
import { refresh } from "../poll.js";
import { api, isUnconfirmed } from "../session.js";
import { spell } from "../text.js";
import { Command } from "./command.js";
import { Dialog } from "./dialog.js";
import { Notice } from "./page.js";
import { Name } from "./values.js";

/** An Act is an action to confirm. It captures the state that the user saw when clicking, and ignores later updates. */
export interface Act {
  /** The question, such as "Pause nightly?". */
  readonly title: ComponentChildren;
  /** Describes the effect of the action. */
  readonly body: ComponentChildren;
  /** The button's label. */
  readonly verb: string;
  /** The equivalent CLI command. */
  readonly command: string;
  /** The name that the user must type to confirm an irreversible action. */
  readonly confirm?: string | Uint8Array;
  /** Why the form's input cannot be submitted, if it cannot. */
  readonly problem?: string | undefined;
  /** For calls without a request ID: what to check before trying again if the outcome is unknown. */
  readonly ifUnknown?: string;
  /** Set if trying again after an unknown outcome could create something twice. The dialog then cannot be submitted again. */
  readonly once?: boolean;
  /** Runs the action and returns a success message. Retries use the same request ID, so it takes effect only once. */
  readonly run: (requestId: string) => Promise<ComponentChildren>;
}

const opened = signal<{ dialog: ComponentChildren; id: string } | undefined>(undefined);
const done = signal<{ said: ComponentChildren } | undefined>(undefined);
// Only links fire this, so the notice survives the navigation that its own action makes.
addEventListener("hashchange", () => (done.value = undefined));

/** ask confirms an action that needs no input. */
export function ask(act: Act): void {
  openDialog(<ActDialog {...act} />);
}

/** openDialog replaces the open dialog. A form is a component that keeps its input in signals, and renders an ActDialog. */
export function openDialog(dialog: ComponentChildren): void {
  opened.value = { dialog, id: api.requestId() };
  done.value = undefined;
}

/** useClose returns a function that closes the calling dialog, unless another has replaced it. */
export function useClose(): () => void {
  const own = useMemo(() => opened.peek(), []);
  return () => {
    if (opened.value === own) {
      opened.value = undefined;
    }
  };
}

/** Acts renders the open dialog and the result of the last action. */
export function Acts() {
  useEffect(() => {
    const shown = done.value;
    const timer = setTimeout(() => {
      // Effects are cleaned up after painting, so this timer can fire when a newer notice is already set.
      if (done.value === shown) {
        done.value = undefined;
      }
    }, 8000);
    return () => clearTimeout(timer);
  }, [done.value]);
  return (
    <>
      {opened.value && <Fragment key={opened.value.id}>{opened.value.dialog}</Fragment>}
      <div class="done" role="status">
        {done.value && <Notice tone="good">{done.value.said}</Notice>}
      </div>
    </>
  );
}

/** ActDialog must be shown with `openDialog`. */
export function ActDialog(act: Act) {
  // Changed input makes a different request, which the server would reject under the same ID.
  const requestId = useMemo(() => api.requestId(), [act.command]);
  const typed = useSignal("");
  const busy = useSignal(false);
  const failure = useSignal<string | undefined>(undefined);
  const close = useClose();
  const spent = useSignal(false);
  const confirmed = !spent.value && (act.confirm === undefined || typed.value.trim() === spell(act.confirm).trim());
  const submit = async (event: Event) => {
    event.preventDefault();
    if (busy.value || !confirmed || act.problem !== undefined) {
      return;
    }
    busy.value = true;
    failure.value = undefined;
    try {
      const said = await act.run(requestId);
      done.value = said ? { said } : undefined;
      close();
    } catch (error) {
      failure.value = whyNot(error, act);
      spent.value = act.once === true && error instanceof FlotillaError && error.outcomeUnknown;
      if (opened.value === undefined) {
        // The dialog has closed.
        const shown = spent.value ? { body: undefined, problem: failure.value } : { body: <Notice tone="bad">{failure.value}</Notice> };
        ask({ ...act, ...shown, run: () => act.run(requestId) });
      }
    }
    busy.value = false;
    refresh();
  };
  return (
    <Dialog title={act.title} onClose={close}>
      <form class="stack" onSubmit={submit}>
        <div class="stack">{act.body}</div>
        {act.confirm !== undefined && (
          <label class="field">
            <span>
              Type{" "}
              <strong class="to-type">
                <Name of={act.confirm} max={Number.POSITIVE_INFINITY} />
              </strong>{" "}
              to continue
            </span>
            <input
              autocomplete="off"
              autocapitalize="off"
              spellcheck={false}
              dir="auto"
              onInput={(event) => (typed.value = event.currentTarget.value)}
            />
          </label>
        )}
        {act.problem === undefined && <Command text={act.command} />}
        <div class="stack dialog-foot">
          {act.problem !== undefined && (
            <div role="status">
              <Notice tone="warn">{act.problem}</Notice>
            </div>
          )}
          {failure.value !== undefined && act.problem === undefined && <Notice tone="bad">{failure.value}</Notice>}
          <div class="row end">
            <button type="button" onClick={close}>
              {busy.value ? "Close" : "Cancel"}
            </button>
            <button
              type="submit"
              class={act.confirm === undefined ? "primary" : "danger"}
              disabled={!confirmed || act.problem !== undefined}
              aria-busy={busy.value}
            >
              {act.verb}
            </button>
          </div>
        </div>
      </form>
    </Dialog>
  );
}

function whyNot(error: unknown, { ifUnknown = "It is safe to try again here: it is applied only once." }: Act): string {
  if (error instanceof FlotillaError && error.outcomeUnknown) {
    return `There was no response, so the change may have been applied. ${ifUnknown}`;
  }
  if (error instanceof FlotillaError && error.reason === "UNAUTHENTICATED" && !isUnconfirmed(error)) {
    return "Your session had expired. Try again now.";
  }
  return error instanceof Error ? error.message : String(error);
}
