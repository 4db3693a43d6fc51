// Lists fetch and hold one page at a time. The cursor and the filter are stored in the URL.
import type { ComponentChildren } from "preact";
import { useEffect, useId, useRef } from "preact/hooks";
import { decode } from "#sdk/bytes.js";
import type { ActionName } from "#sdk/permission.js";
import { prefixesOf } from "../access.js";
import { type Polled, type PollOptions, usePoll } from "../poll.js";
import { go, here, param } from "../route.js";
import { spell, unspell } from "../text.js";
import { Icon } from "./icon.js";

export const pageSize = 50;

export interface Column<T> {
  readonly title: string;
  /** Precedes the title, such as a checkbox that selects all rows. */
  readonly control?: ComponentChildren;
  readonly cell: (row: T) => ComponentChildren;
  /** Right-aligns the column, for numbers. */
  readonly number?: boolean;
  /** Hides the column on phones. */
  readonly minor?: boolean;
  /** In a stacked row, it uses the full width. */
  readonly wide?: boolean;
}

interface TableProps<T> {
  /** The label for screen readers. */
  readonly label: string;
  readonly rows: readonly T[];
  readonly keyOf: (row: T) => string;
  readonly columns: readonly Column<T>[];
  /** On a narrow screen, each row becomes a block with labelled cells. The first cell is its title, and the last has its actions. */
  readonly stacks?: boolean;
}

export function Table<T>({ label, rows, keyOf, columns, stacks }: TableProps<T>) {
  const classOf = ({ number, minor, wide }: Column<T>) =>
    [number && "number", minor && "minor", wide && "wide"].filter(Boolean).join(" ") || undefined;
  return (
    <section class="scrolls" aria-label={label} tabIndex={0}>
      <table aria-label={label} class={stacks ? "stacks" : undefined}>
        <thead>
          <tr>
            {columns.map((column) => (
              <th key={column.title} scope="col" class={classOf(column)}>
                {column.control}
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={keyOf(row)}>
              {columns.map((column) => (
                <td key={column.title} class={classOf(column)} data-title={stacks ? column.title : undefined}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

/** shownPrefix returns a list's escaped name prefix: the typed filter, or else the broadest prefix that the credential can see. */
export function shownPrefix(actions: readonly ActionName[]): string {
  return param("prefix") || spell(prefixesOf(...actions)[0] ?? "");
}

/** Filter restricts a list to a name prefix. It suggests the prefixes to which the credential is limited. */
export function Filter({ label, actions }: { label: string; actions: readonly ActionName[] }) {
  const id = useId();
  const input = useRef<HTMLInputElement>(null);
  const typing = useRef<ReturnType<typeof setTimeout>>(undefined);
  const prefix = shownPrefix(actions);
  useEffect(() => () => clearTimeout(typing.current), []);
  useEffect(() => {
    if (input.current !== null && input.current !== document.activeElement) {
      input.current.value = prefix;
    }
  }, [prefix]);
  const typed = () => {
    clearTimeout(typing.current);
    typing.current = setTimeout(() => go(here({ prefix: input.current?.value, after: undefined }), true), 150);
  };
  return (
    <span class="filter">
      <Icon name="search" />
      <input
        ref={input}
        type="search"
        aria-label={label}
        placeholder={`${label}…`}
        list={id}
        onInput={typed}
        dir="auto"
        spellcheck={false}
        autocapitalize="off"
      />
      <datalist id={id}>
        {prefixesOf(...actions).map((allowed) => allowed.length > 0 && <option key={spell(allowed)} value={spell(allowed)} />)}
      </datalist>
    </span>
  );
}

/** The fields of a list request, other than the namespace. */
export interface Window {
  readonly prefix: string;
  readonly after: string;
  readonly limit: number;
}

/** useListing polls the page of a list that the URL selects. Any one of the given actions grants access. */
export function useListing<T>(
  actions: readonly ActionName[],
  load: (window: Window, signal: AbortSignal, last: T | undefined) => Promise<T>,
  everyMs: NonNullable<PollOptions<T>["everyMs"]> = 1000,
): Polled<T> {
  const window = { prefix: decode(unspell(shownPrefix(actions))), after: param("after"), limit: pageSize };
  return usePoll<T>((signal, last) => load(window, signal, last), [window.prefix, window.after], { everyMs, keep: true });
}

/** Pager links to the previous page, and to the page after the cursor `next`, if any. `name` is the URL parameter that it sets. */
export function Pager({ next, name = "after" }: { next: string | undefined; name?: string }) {
  const after = param(name);
  // The API only pages forward, so earlier cursors are remembered. After a direct link, going back shows the first page.
  const before = useRef(new Map<string, string>());
  if (after === "" && next === undefined) {
    return null;
  }
  const forward = () => {
    if (next !== undefined && next !== after) {
      before.current.set(next, after);
      go(here({ [name]: next }));
    }
  };
  return (
    <div class="pager">
      <button type="button" aria-disabled={after === ""} onClick={() => after !== "" && go(here({ [name]: before.current.get(after) }))}>
        <Icon name="previous" />
        {after === "" || before.current.has(after) ? "Previous" : "First"}
      </button>
      <button type="button" aria-disabled={next === undefined} onClick={forward}>
        Next
        <Icon name="next" />
      </button>
    </div>
  );
}
