import { useSignal } from "@preact/signals";
import { count } from "../../format.js";
import { go, here } from "../../route.js";
import { spell } from "../../text.js";
import { Icon } from "../../ui/icon.js";
import { pageSize } from "../../ui/list.js";
import { Name } from "../../ui/values.js";
import { bytesOf, type Child, type Path } from "./folder.js";
import type { Listed, Tree } from "./use-tree.js";

/** A Row is a child of a folder, or a paging control. */
interface Row {
  readonly id: string;
  readonly level: number;
  readonly parent: Path;
  readonly child?: Child;
  readonly turn?: Path | "back";
}

function rowsOf(tree: Tree, listed: Listed, parent: Path, level: number): Row[] {
  const { children = [], next } = listed.folders.get(parent) ?? {};
  const turned = (tree.opened.get(parent)?.length ?? 0) > 0;
  return [
    ...(turned ? [{ id: `back ${parent}`, level, parent, turn: "back" }] : []),
    ...children.flatMap((child) => [
      { id: `${child.key ? "key" : "folder"} ${child.path}`, level, parent, child },
      ...(!child.key && tree.opened.has(child.path) ? rowsOf(tree, listed, child.path, level + 1) : []),
    ]),
    ...(next !== undefined ? [{ id: `next ${parent}`, level, parent, turn: next }] : []),
  ];
}

/** KeyTree is a single tab stop. The arrow keys navigate within it, as in a file manager. */
export function KeyTree({ tree, listed, chosen }: { tree: Tree; listed: Listed; chosen: Path }) {
  const rows = rowsOf(tree, listed, tree.root, 1);
  const cursor = useSignal({ id: `key ${chosen}`, at: 0 });
  const found = rows.findIndex(({ id }) => id === cursor.value.id);
  const at = found >= 0 ? found : Math.min(cursor.value.at, rows.length - 1); // the cursor keeps its position when its key is deleted
  const point = (to: number) => {
    const id = rows[to]?.id;
    if (id !== undefined) {
      cursor.value = { id, at: to };
      document.getElementById(`row-${to}`)?.scrollIntoView({ block: "nearest" });
    }
  };
  const use = ({ child, parent, turn }: Row) => {
    if (turn !== undefined) {
      tree.turn(parent, turn);
      cursor.value = { id: `back ${parent}`, at: rows.findIndex((row) => row.parent === parent) };
      document.getElementById(`row-${cursor.value.at}`)?.scrollIntoView({ block: "nearest" });
    } else if (child?.key) {
      go(here({ key: spell(bytesOf(child.path)), from: undefined, to: undefined }));
    } else if (child) {
      tree.toggle(child.path);
    }
  };
  const isOpen = ({ child }: Row) => (child && !child.key ? tree.opened.has(child.path) : undefined);
  const pressed = (event: KeyboardEvent) => {
    const row = rows[at];
    const moves: Record<string, (() => void) | undefined> = row
      ? {
          ArrowDown: () => point(at + 1),
          ArrowUp: () => point(at - 1),
          Home: () => point(0),
          End: () => point(rows.length - 1),
          ArrowRight: () => (isOpen(row) === false ? use(row) : isOpen(row) && point(at + 1)),
          ArrowLeft: () => (isOpen(row) ? use(row) : point(rows.findIndex(({ id }) => id === `folder ${row.parent}`))),
          Enter: () => use(row),
          " ": () => use(row),
        }
      : {};
    if (moves[event.key] && !event.altKey && !event.metaKey) {
      event.preventDefault();
      moves[event.key]?.();
    }
  };
  return (
    <div class="tree" role="tree" aria-label="Keys" tabIndex={0} aria-activedescendant={`row-${at}`} onKeyDown={pressed}>
      {rows.map((row, i) => (
        // biome-ignore lint/a11y/useKeyWithClickEvents lint/a11y/useFocusableInteractive: the tree has the focus and handles key events
        <div
          key={row.id}
          id={`row-${i}`}
          role="treeitem"
          class={i === at ? "cursor" : undefined}
          aria-level={row.level}
          aria-expanded={isOpen(row)}
          aria-selected={row.child?.key !== undefined && row.child.path === chosen}
          style={{ paddingLeft: `${Math.min(row.level, 8) * 18 - 10}px` }}
          onClick={() => {
            cursor.value = { id: row.id, at: i };
            use(row);
          }}
        >
          <Label row={row} seen={listed.seen} />
        </div>
      ))}
    </div>
  );
}

function Label({ row: { child, parent, turn }, seen }: { row: Row; seen: bigint }) {
  if (child === undefined) {
    return <span class="turn">{turn === "back" ? `Previous ${pageSize}` : `Next ${pageSize}`}</span>;
  }
  const own = child.path.slice(parent.lastIndexOf("/") + 1);
  const name = own === "" ? <span class="quiet">(the folder's own key)</span> : <Name of={bytesOf(own)} max={60} />;
  if (child.key === undefined) {
    return (
      <>
        <span class="twist">
          <Icon name="next" />
        </span>
        <Icon name="folder" />
        <strong>{name}</strong>
      </>
    );
  }
  const { revision, lease } = child.key;
  return (
    <>
      <span class="twist" />
      <span class="grow">{name}</span>
      {lease !== 0n && <span class="quiet small">lease</span>}
      <span key={revision} class={revision > seen ? "revision changed" : "revision"} title="Last modified revision">
        rev. {count(revision)}
      </span>
    </>
  );
}
