// What pages are laid out with.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { Polled } from "../poll.js";
import { spell } from "../text.js";
import { Command } from "./command.js";
import { Icon } from "./icon.js";
import { Name, type Tone } from "./values.js";

interface PageProps {
  /** It may be a user's name for something. */
  readonly title: string;
  /** The list that this is one of. */
  readonly under?: { readonly title: string; readonly href: string };
  /** Stands beside the title, such as a badge. */
  readonly state?: ComponentChildren;
  /** One sentence below the title: what this is, or how it is doing. */
  readonly lead?: ComponentChildren;
  /** Filters and buttons. */
  readonly tools?: ComponentChildren;
  readonly children?: ComponentChildren;
}

export function Page({ title, under, state, lead, tools, children }: PageProps) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = `${spell(title).slice(0, 80)} · Flotilla`;
    if (document.activeElement === document.body) {
      heading.current?.focus(); // the link that led here is gone: keyboards and screen readers go on from the title
    }
  }, [title]);
  return (
    <div class="page">
      <div class="page-head">
        <div>
          {under && (
            <a class="under" href={under.href}>
              <Icon name="previous" />
              {under.title}
            </a>
          )}
          <div class="row">
            <h1 ref={heading} tabIndex={-1}>
              <Name of={title} />
            </h1>
            {state}
          </div>
          {lead && <p class="quiet">{lead}</p>}
        </div>
        {tools && <div class="row">{tools}</div>}
      </div>
      {children}
    </div>
  );
}

interface CardProps {
  readonly title?: ComponentChildren;
  readonly tools?: ComponentChildren;
  /** The content reaches the edges, as a table does. */
  readonly flush?: boolean;
  readonly children: ComponentChildren;
}

export function Card({ title, tools, flush = false, children }: CardProps) {
  return (
    <section class="card">
      {title !== undefined && (
        <div class="card-head">
          <h2>{title}</h2>
          {tools && <div class="row">{tools}</div>}
        </div>
      )}
      <div class={flush ? undefined : "card-body stack"}>{children}</div>
    </section>
  );
}

/** Stats are the few figures that a page begins with. */
export function Stats({ children }: { children: ComponentChildren }) {
  return <dl class="stats">{children}</dl>;
}

export function Stat(props: { label: string; tone?: Tone | undefined; note?: ComponentChildren; children: ComponentChildren }) {
  return (
    <div class="card stat" data-tone={props.tone}>
      <dt>{props.label}</dt>
      <dd class="figure">
        {props.tone && <Icon name={props.tone} />}
        {props.children}
      </dd>
      {props.note && <dd class="quiet small">{props.note}</dd>}
    </div>
  );
}

/** Facts are names with their values. Those without a value are left out. */
export function Facts({ of }: { of: Readonly<Record<string, ComponentChildren>> }) {
  return (
    <dl class="facts">
      {Object.entries(of)
        .filter(([, value]) => value !== undefined && value !== false && value !== "")
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <div class="notice" data-tone={tone} role={tone === "bad" ? "alert" : undefined}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  );
}

/** Empty says that there is nothing, and with which command there would be something. */
export function Empty({ command, children }: { command?: string | undefined; children: ComponentChildren }) {
  return (
    <div class="empty">
      <p>{children}</p>
      {command !== undefined && <Command text={command} />}
    </div>
  );
}

export function Waiting() {
  return (
    <p class="waiting" role="status" aria-busy="true">
      Loading…
    </p>
  );
}

/** Loaded shows an answer, why there is none, or that it is on its way. */
export function Loaded<T>({ of: { value, error }, children }: { of: Polled<T>; children: (value: T) => ComponentChildren }) {
  return (
    <>
      {error !== undefined && <Notice tone="bad">{error.message}</Notice>}
      {value !== undefined ? children(value) : error === undefined && <Waiting />}
    </>
  );
}
