// Form controls. Each has a visible label, and keeps its value in a signal of the form.
import "./form.css";
import { type Signal, useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";

/** A signal, or anything else with a settable value. */
export type Bound<T> = Pick<Signal<T>, "value">;

/** bound connects a control to state that is not in a signal of its own. */
export function bound<T>(value: T, set: (value: T) => void): Bound<T> {
  return {
    get value() {
      return value;
    },
    set value(next) {
      set(next);
    },
  };
}

interface Labelled<T> {
  readonly label: string;
  /** Explains the format or the effect. */
  readonly hint?: ComponentChildren;
  readonly value: Bound<T>;
}

interface Ids {
  readonly id: string;
  readonly "aria-describedby": string | undefined;
}

function Field({ label, hint, children }: { label: string; hint: ComponentChildren; children: (ids: Ids) => ComponentChildren }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, "aria-describedby": hint ? `${id}-hint` : undefined })}
      {hint && (
        <span class="hint" id={`${id}-hint`}>
          {hint}
        </span>
      )}
    </div>
  );
}

interface TextProps extends Labelled<string> {
  readonly required?: boolean;
  readonly placeholder?: string;
  readonly maxLength?: number;
  /** Hides what is typed. */
  readonly secret?: boolean;
  /** Makes it a monospaced text area with this many lines. */
  readonly rows?: number;
}

export function TextField({ label, hint, value, rows, secret, ...rest }: TextProps) {
  const shared = {
    ...rest,
    value: value.value,
    onInput: (event: { currentTarget: { value: string } }) => {
      value.value = event.currentTarget.value;
    },
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: false,
  } as const;
  return (
    <Field label={label} hint={hint}>
      {(ids) =>
        rows ? (
          <textarea {...ids} {...shared} rows={rows} />
        ) : secret ? (
          <input {...ids} {...shared} type="password" />
        ) : (
          <input {...ids} {...shared} dir="auto" />
        )
      }
    </Field>
  );
}

export function SelectField<T extends string>({ label, hint, value, of }: Labelled<T> & { of: readonly T[] }) {
  return (
    <Field label={label} hint={hint}>
      {(ids) => (
        <select {...ids} value={value.value} onChange={(event) => (value.value = event.currentTarget.value as T)}>
          {of.map((option) => (
            <option key={option}>{option}</option>
          ))}
        </select>
      )}
    </Field>
  );
}

export function CheckField({ label, hint, value, disabled = false }: Labelled<boolean> & { disabled?: boolean }) {
  const id = useId();
  return (
    <div class="check">
      <label>
        <input
          type="checkbox"
          checked={value.value}
          disabled={disabled}
          aria-describedby={hint ? id : undefined}
          onChange={(event) => (value.value = event.currentTarget.checked)}
        />
        {label}
      </label>
      {hint && (
        <span class="hint" id={id}>
          {hint}
        </span>
      )}
    </div>
  );
}

interface DraftProps {
  readonly draft: { readonly text: string; readonly original: string };
  readonly onDiscard: () => void;
  readonly verb: string;
  readonly disabled: boolean;
}

/** DraftButtons ends the form of an editor. Discarding a changed draft takes a second click. */
export function DraftButtons({ draft, onDiscard, verb, disabled }: DraftProps) {
  const asked = useSignal<unknown>(undefined);
  const sure = asked.value === draft;
  return (
    <div class="row end">
      <button
        type="button"
        class={sure ? "danger" : undefined}
        onClick={sure || draft.text === draft.original ? onDiscard : () => (asked.value = draft)}
      >
        {sure ? "Yes, discard my changes" : "Cancel"}
      </button>
      <button type="submit" class="primary" disabled={disabled}>
        {verb}
      </button>
    </div>
  );
}

/** Fields puts short controls side by side where they fit. */
export function Fields({ children }: { children: ComponentChildren }) {
  return <div class="fields">{children}</div>;
}
