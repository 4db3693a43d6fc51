// Small inline components.
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { moment, msOf, span } from "../format.js";
import { spell } from "../text.js";
import { Icon, type IconName } from "./icon.js";

/** A status level. Each level has its own shape as well as its own colour. */
export type Tone = "good" | "warn" | "bad" | "busy";

export function Badge(props: { tone?: Tone | undefined; icon?: IconName | undefined; children: ComponentChildren }) {
  const icon = props.icon ?? props.tone;
  return (
    <span class="badge" data-tone={props.tone}>
      {icon && <Icon name={icon} />}
      {props.children}
    </span>
  );
}

/** Name shows user-supplied text on one line, with its text direction isolated. Long names are truncated in the middle. */
export function Name({ of, max = 80 }: { of: string | Uint8Array; max?: number }) {
  const all = spell(of.length > 4096 ? of.slice(0, 4096) : of);
  const letters = all.length > max ? [...all] : [];
  const cut = letters.length > max;
  return (
    <bdi class="name" title={cut ? all : undefined}>
      {cut ? `${letters.slice(0, max - 13).join("")}…${letters.slice(-12).join("")}` : all}
    </bdi>
  );
}

/** The current time in Unix milliseconds. A component that reads it re-renders every second. */
export const now = signal(Date.now());
setInterval(() => {
  if (!document.hidden) {
    now.value = Date.now();
  }
}, 1000);

/** When shows a relative time ("3 min ago", "in 5 s") or, with `since`, the elapsed time ("3 min"). */
export function When({ at, since = false }: { at: Timestamp | number | undefined; since?: boolean }) {
  if (at === undefined) {
    return <None />;
  }
  const ms = typeof at === "number" ? at : msOf(at);
  const passed = Math.max(now.value, Date.now()) - ms;
  const distance = Math.abs(passed) < 1000 ? "now" : passed < 0 ? `in ${span(-passed)}` : `${span(passed)} ago`;
  return (
    <time dateTime={new Date(ms).toISOString()} title={moment(ms)}>
      {since ? span(passed) : distance}
    </time>
  );
}

/** None is the placeholder for a missing value. */
export function None() {
  return (
    <span class="quiet">
      <span aria-hidden="true">–</span>
      <span class="unseen">none</span>
    </span>
  );
}

/** A Bar draws a fraction from 0 to 1, for use next to its numeric value. */
export function Bar({ share, tone }: { share: number; tone?: Tone | undefined }) {
  return (
    <span class="bar" data-tone={tone} aria-hidden="true">
      <span style={{ width: `${Math.min(100, Math.max(0, share * 100))}%` }} />
    </span>
  );
}

/** Choice lets the user select one of a few options. */
export function Choice<T extends string>(props: { label: string; of: readonly T[]; value: T; onChange: (value: T) => void }) {
  return (
    <fieldset class="choice" aria-label={props.label}>
      {props.of.map((one) => (
        <button key={one} type="button" aria-pressed={one === props.value} onClick={() => props.onChange(one)}>
          {one}
        </button>
      ))}
    </fieldset>
  );
}
