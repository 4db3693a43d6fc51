// Page layout components.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { Polled } from "../poll.js";
import { spell } from "../text.js";
import { Command } from "./command.js";
import { Icon } from "./icon.js";
import { Name, type Tone } from "./values.js";

interface PageProps {
  /** May be a user-supplied name. */
  readonly title: string;
  /** A link to the parent list. */
  readonly under?: { readonly title: string; readonly href: string };
  /** Content next to the title, such as a badge. */
  readonly state?: ComponentChildren;
  /** A one-sentence description or status below the title. */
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
      heading.current?.focus(); // the clicked link is gone, so move the focus to the title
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
  /** Extends the content to the edges, for example for a table. */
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

/** Stats shows the key figures at the top of a page. */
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

/** Facts shows name-value pairs, and omits pairs without a value. */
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

/** Empty shows an empty state, with the command that creates the first item. */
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

/** Loaded shows a response, an error or a loading indicator. The page's banner reports a response that has become stale. */
export function Loaded<T>({ of: { value, error }, children }: { of: Polled<T>; children: (value: T) => ComponentChildren }) {
  return <>{value !== undefined ? children(value) : error ? <Notice tone="bad">{error.message}</Notice> : <Waiting />}</>;
}
