// The API has key ranges but no folders. To list a folder, read a few keys, and if the last key is in a subfolder, skip past that
// subfolder. The cost does not depend on the size of the subfolders. This module does not need a browser.

/** A Path is a key or prefix with one character per byte, so that paths sort like keys. */
export type Path = string;

export function pathOf(bytes: Uint8Array): Path {
  return String.fromCharCode(...bytes);
}

export function bytesOf(path: Path): Uint8Array {
  return Uint8Array.from(path, (letter) => letter.charCodeAt(0));
}

/** A Child is a key, or the folder of all keys that begin with its path. */
export interface Child {
  readonly path: Path;
  /** Absent for a folder. */
  readonly key?: { readonly revision: bigint; readonly lease: bigint };
}

export interface Folder {
  readonly children: readonly Child[];
  /** The start of the next page, if any. */
  readonly next: Path | undefined;
  /** The range reads that produced this listing. */
  readonly reads: readonly Read[];
  /** Set if the listing stopped before the end of its page. */
  readonly partial?: boolean;
}

export interface Read {
  readonly start: Path;
  readonly limit: number;
}

/** Range reads keys of the folder, without their values. */
export type Range = (read: Read) => Promise<{ readonly keys: readonly Required<Child>[]; readonly more: boolean }>;

/** The number of keys to read after skipping a subfolder. It is small, because the next subfolder is probably large too. */
const afterJump = 8;

/**
 * listFolder lists up to `limit` children, starting at `from`. It repeats the reads of `earlier` concurrently, so that a refresh takes one
 * round trip. Each other read takes a round trip of its own. After `roundTripsMax` of those, it returns a partial listing.
 */
export async function listFolder(
  range: Range,
  prefix: Path,
  from: Path,
  limit: number,
  earlier?: Folder,
  roundTripsMax = Number.POSITIVE_INFINITY,
): Promise<Folder> {
  const reads: Read[] = [];
  const ahead = new Map(
    await Promise.all((earlier?.reads ?? []).map(async (read) => [read.start, { read, ...(await range(read)) }] as const)),
  );
  const children: Child[] = [];
  let roundTrips = 0;
  for (let wanted: Read = { start: from, limit: limit + 1 }; ;) {
    if (!ahead.has(wanted.start) && ++roundTrips > roundTripsMax) {
      return { children, next: undefined, reads, partial: true };
    }
    const { read, keys, more } = ahead.get(wanted.start) ?? { read: wanted, ...(await range(wanted)) };
    reads.push(read);
    for (const key of keys) {
      const slash = key.path.indexOf("/", prefix.length);
      const child = slash < 0 ? key : { path: key.path.slice(0, slash + 1) };
      if (child.path === children.at(-1)?.path) {
        continue;
      }
      if (children.length === limit) {
        return { children, next: child.path, reads };
      }
      children.push(child);
    }
    const last = children.at(-1);
    if (!more || last === undefined) {
      return { children, next: undefined, reads };
    }
    // "0" is the byte after "/".
    wanted = last.key
      ? { start: `${last.path}\0`, limit: limit + 1 - children.length }
      : { start: `${last.path.slice(0, -1)}0`, limit: afterJump };
  }
}

/** foldersAbove returns a key's ancestor folders below `root`, outermost first. */
export function foldersAbove(key: Path, root: Path): Path[] {
  return key.startsWith(root) ? [...key.matchAll(/\//g)].flatMap(({ index }) => (index < root.length ? [] : key.slice(0, index + 1))) : [];
}
