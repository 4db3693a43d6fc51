// Every change goes through an ActDialog, which says what will happen, shows the equivalent command, and waits for confirmation.
// An action applies to what its dialog shows, or fails: the dialog supplies the namespace, and each request has a precondition.
import { signal, useSignal } from "@preact/signals";
import { type ComponentChildren, Fragment } from "preact";
import { useEffect, useMemo } from "preact/hooks";
import { FlotillaError } from "#sdk/errors.js";
import { namespace } from "../access.js";
import { never, refresh, usePoll } from "../poll.js";
import { go } from "../route.js";
import { api, isUnconfirmed } from "../session.js";
import { spell } from "../text.js";
import { Command } from "./command.js";
import { Dialog } from "./dialog.js";
import { Loaded, Notice } from "./page.js";
import { Name } from "./values.js";

/** A Scope has the fields that every request of an action starts with. */
export interface Scope {
  /** The namespace in which the dialog was opened. */
  readonly namespace: string;
  /** It stays the same after a lost response, so that the action takes effect only once. */
  readonly requestId: string;
}

/** An Act is an action to confirm. It captures the state that the user saw when clicking, and ignores later updates. */
export type Act = Question & Effect;

interface Question {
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
  /** Replaces the general message for a failed precondition. */
  readonly conflict?: string | undefined;
  /** For calls without a request ID: reads whether the change is in effect, so that a retry does not conflict with its first attempt. */
  readonly applied?: () => Promise<boolean>;
  /** For calls that must not be repeated: what to check after a lost response. The dialog then cannot be submitted again. */
  readonly once?: string;
  /** The URL to show afterwards, unless the user has left the dialog. */
  readonly next?: string | undefined;
}

/** `run` makes the change. Its success message is `said`, or else its result. */
export type Effect =
  | { readonly said: ComponentChildren; readonly run: (scope: Scope) => Promise<unknown> }
  | { readonly said?: undefined; readonly run: (scope: Scope) => Promise<ComponentChildren> };

const changed = "This has changed since you opened the dialog, so the action was not applied. Check the page for its current state.";
const conflicts = /^(REVISION_MISMATCH|VERSION_MISMATCH|ROLLOUT_DIFFERS|KEY_EXISTS|MESSAGE_IN_FLIGHT|(?!NAMESPACE)\w+_NOT_FOUND)$/;
/** The server remembers a request ID for ten minutes, and a retry needs time to arrive. */
const retryMs = 9 * 60_000;

const opened = signal<{ dialog: ComponentChildren; id: string } | undefined>(undefined);
const done = signal<{ said: ComponentChildren; failed?: boolean } | undefined>(undefined);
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

type Load<T> = (signal: AbortSignal) => Promise<T>;

/** openLoaded reads what a dialog needs, once, and then opens the dialog. */
export function openLoaded<T>(title: ComponentChildren, load: Load<T>, dialog: (value: T) => ComponentChildren): void {
  openDialog(<Loading title={title} load={async (signal) => ({ dialog: dialog(await load(signal)) })} />);
}

function Loading({ title, load }: { title: ComponentChildren; load: Load<{ dialog: ComponentChildren }> }) {
  const polled = usePoll<{ dialog: ComponentChildren }>(async (signal, last) => last ?? load(signal), [], { everyMs: never });
  const close = useClose();
  return polled.value ? (
    polled.value.dialog
  ) : (
    <Dialog title={title} onClose={close} closeButton>
      <Loaded of={polled}>{() => null}</Loaded>
    </Dialog>
  );
}

/** requireUnchanged fails an action whose subject was read again, because the API has no precondition for it. */
export function requireUnchanged(unchanged: boolean): void {
  if (!unchanged) {
    throw new Error(changed);
  }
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
      if (done.value === shown && !shown?.failed) {
        done.value = undefined;
      }
    }, 8000);
    return () => clearTimeout(timer);
  }, [done.value]);
  return (
    <>
      {opened.value && <Fragment key={opened.value.id}>{opened.value.dialog}</Fragment>}
      <div class="done" role="status">
        {done.value && <Notice tone={done.value.failed ? "bad" : "good"}>{done.value.said}</Notice>}
      </div>
    </>
  );
}

/** ActDialog must be shown with `openDialog`. */
export function ActDialog(act: Act) {
  const bound = useMemo(() => namespace.peek(), []);
  // The requests whose outcome is unknown, by command. Changed input makes a different request, which needs another ID.
  const lost = useMemo(() => new Map<string, { scope: Scope; at: number }>(), []);
  const own = useMemo(() => opened.peek(), []);
  const typed = useSignal("");
  const busy = useSignal(false);
  const failure = useSignal<string | undefined>(undefined);
  const close = useClose();
  const spent = act.once !== undefined && lost.size > 0;
  const confirmed = !spent && (act.confirm === undefined || typed.value.trim() === spell(act.confirm).trim());
  const attempt = async (): Promise<ComponentChildren> => {
    const { scope, at } = lost.get(act.command) ?? { scope: { namespace: bound, requestId: api.requestId() }, at: Date.now() };
    if (Date.now() - at > retryMs) {
      throw new Error("It is too late to try again safely. Close the dialog, and check whether the change was applied.");
    }
    try {
      const result = await act.run(scope);
      return act.said ?? (result as ComponentChildren);
    } catch (error) {
      if (isUnknown(error)) {
        lost.set(act.command, { scope, at });
      }
      if (lost.has(act.command) && (await act.applied?.().catch(() => false))) {
        return act.said;
      }
      throw error;
    }
  };
  const submit = async (event: Event) => {
    event.preventDefault();
    if (busy.value || !confirmed || act.problem !== undefined) {
      return;
    }
    busy.value = true;
    failure.value = undefined;
    try {
      const said = await attempt();
      done.value = said ? { said } : undefined;
      if (act.next !== undefined && opened.value === own) {
        go(act.next, act.next === location.hash);
      }
      close();
    } catch (error) {
      failure.value = whyNot(error, act);
      if (opened.value !== own) {
        done.value = { said: [act.title, " ", whyNot(error, { once: "Check before you try again.", ...act })], failed: true };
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

function isUnknown(error: unknown): boolean {
  return error instanceof FlotillaError && error.outcomeUnknown;
}

function whyNot(error: unknown, { once = "It is safe to try again here.", conflict = changed }: Act): string {
  if (isUnknown(error)) {
    return `There was no response, so the change may have been applied. ${once}`;
  }
  if (error instanceof FlotillaError && error.reason === "UNAUTHENTICATED" && !isUnconfirmed(error)) {
    return "Your session had expired. Try again now.";
  }
  if (error instanceof FlotillaError && conflicts.test(error.reason)) {
    return conflict;
  }
  return error instanceof Error ? error.message : String(error);
}
