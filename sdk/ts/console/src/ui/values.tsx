// Small things that stand in a line.
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { moment, msOf, span } from "../format.js";
import { spell } from "../text.js";
import { Icon, type IconName } from "./icon.js";

/** How something is doing. Each has a shape besides its colour. */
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

/** Name is users' text in one line: whatever its script, it does not turn what stands around it. The middle of a long one is left out. */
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

/** The time in milliseconds since 1970. A component that reads it is drawn each second. */
export const now = signal(Date.now());
setInterval(() => {
  if (!document.hidden) {
    now.value = Date.now();
  }
}, 1000);

/** When is a moment by its distance from now: "3 min ago", "in 5 s"; or, with `since`, how long it has been: "3 min". */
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

/** None stands where there is no value. */
export function None() {
  return (
    <span class="quiet">
      <span aria-hidden="true">–</span>
      <span class="unseen">none</span>
    </span>
  );
}

/** A Bar draws a share from 0 to 1, beside the figure that says it. */
export function Bar({ share, tone }: { share: number; tone?: Tone | undefined }) {
  return (
    <span class="bar" data-tone={tone} aria-hidden="true">
      <span style={{ width: `${Math.min(100, Math.max(0, share * 100))}%` }} />
    </span>
  );
}

/** Choice is a few ways of which one is taken. */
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
