import { create } from "@bufbuild/protobuf";
import { useEffect, useRef, useState } from "preact/hooks";
import { RangeRequestSchema, type RangeResponse } from "#sdk/gen/flotilla/v1/kv_pb.js";
import { namespace } from "../../access.js";
import { type Polled, usePoll } from "../../poll.js";
import { api } from "../../session.js";
import { pageSize } from "../../ui/list.js";
import { bytesOf, type Folder, foldersAbove, listFolder, type Path, pathOf, type Range } from "./folder.js";

/** Opened maps each open folder to the start paths of its visited pages. Folders are in the order in which they were opened. */
type Opened = ReadonlyMap<Path, readonly Path[]>;

export interface Listed {
  /** The namespace's revision before the folders were read. */
  readonly revision: bigint;
  /** Keys with a higher revision changed while the page was open. */
  readonly seen: bigint;
  readonly folders: ReadonlyMap<Path, Folder>;
}

export interface Tree {
  readonly root: Path;
  readonly opened: Opened;
  readonly listed: Polled<Listed>;
  readonly toggle: (folder: Path) => void;
  /** Shows the folder's page that starts at a path, or its previous page. */
  readonly turn: (folder: Path, to: Path | "back") => void;
}

/** Beyond this limit, the earliest opened folder closes, because every open folder is reloaded after each change. */
const openedMax = 24;
/** Added to the poll interval per read, which limits a tree to 40 reads per second. */
const readMs = 25;
/** Each large subfolder takes a round trip. The tree is first shown after this many, and the remaining rows follow. */
const firstRoundTrips = 15;

/** isPartial reports whether more rows are about to be loaded. */
export function isPartial({ folders }: Listed): boolean {
  return [...folders.values()].some(({ partial }) => partial);
}

/** useTree lists the keys with the prefix `root`, and expands the folders that contain `chosen`. */
export function useTree(root: Path, chosen: Path): Tree {
  const [opened, setOpened] = useState<Opened>(() => opening(new Map(), foldersAbove(chosen, root)));
  const before = useRef<Listed>(undefined);
  const listed = usePoll<Listed>(
    async (signal, last, responded) => {
      const { revision } = await readRange(root, "", 1, signal);
      if (revision === last?.revision && !isPartial(last)) {
        return last;
      }
      const shown = [...opened.keys()].filter((folder) => foldersAbove(folder, root).every((above) => opened.has(above)));
      const folders = [root, ...shown].map(async (folder) => {
        const range: Range = async ({ start, limit }) => {
          const { kvs, more } = await readRange(folder, start, limit, signal);
          responded();
          return { more, keys: kvs.map((kv) => ({ path: pathOf(kv.key), key: { revision: kv.modRevision, lease: kv.lease } })) };
        };
        const [from, earlier] = [opened.get(folder)?.at(-1) ?? "", before.current?.folders.get(folder)];
        return [folder, await listFolder(range, folder, from, pageSize, earlier, last ? undefined : firstRoundTrips)] as const;
      });
      before.current = { revision, seen: before.current?.seen ?? revision, folders: new Map(await Promise.all(folders)) };
      return before.current;
    },
    [root, opened],
    {
      keep: true,
      everyMs: (value) => {
        const reads = [...value.folders.values()].reduce((sum, folder) => sum + folder.reads.length, 0);
        return isPartial(value) ? 0 : Math.max(1000, reads * readMs);
      },
    },
  );
  useEffect(() => {
    const closed = foldersAbove(chosen, root).filter((folder) => !opened.has(folder));
    if (closed.length > 0) {
      setOpened(opening(opened, closed));
    }
  }, [chosen]);
  // A folder without siblings, such as "/" in Kubernetes, expands automatically. This happens only once, so that the user can close it.
  const helped = useRef(new Set<Path>());
  useEffect(() => {
    for (const {
      children: [only, other],
      next,
    } of listed.value?.folders.values() ?? []) {
      if (only && !only.key && !other && !next && !helped.current.has(only.path) && helped.current.size < openedMax) {
        helped.current.add(only.path);
        setOpened((now) => opening(now, [only.path]));
      }
    }
  }, [listed.value]);
  return {
    root,
    opened,
    listed,
    toggle: (folder) =>
      setOpened(opened.has(folder) ? new Map([...opened].filter(([open]) => open !== folder)) : opening(opened, [folder])),
    turn: (folder, to) => {
      const pages = opened.get(folder) ?? [];
      setOpened(new Map(opened).set(folder, to === "back" ? pages.slice(0, -1) : [...pages, to]));
    },
  };
}

function opening(opened: Opened, folders: readonly Path[]): Opened {
  const next = new Map(opened);
  for (const folder of folders.slice(0, openedMax)) {
    next.set(folder, next.get(folder) ?? []);
  }
  for (const oldest of next.keys()) {
    if (next.size > openedMax && !folders.some((folder) => folder.startsWith(oldest))) {
      next.delete(oldest);
    }
  }
  return next;
}

/** readRange reads keys without their values. Concurrent reads are batched. */
async function readRange(prefix: Path, start: Path, limit: number, signal: AbortSignal): Promise<RangeResponse> {
  const keys = { prefix: bytesOf(prefix), start: bytesOf(start) };
  const value = create(RangeRequestSchema, { namespace: namespace.value, keys, limit: BigInt(limit), keysOnly: true });
  return (await api.operate({ case: "range", value }, prefix.length + start.length, { signal })).value as RangeResponse;
}
