import { type Data, encode } from "../bytes.js";

/** ordered returns a string that sorts in byte order. Ordinary strings sort by UTF-16 code unit. */
export function ordered(data: Data): string {
  let text = "";
  for (const byte of encode(data)) {
    text += String.fromCharCode(byte);
  }
  return text;
}

/** pageOf returns one page of items, sorted by name. */
export function pageOf<T>(
  all: ReadonlyMap<string, T>,
  { prefix, after, limit }: { prefix: string; after: string; limit: number },
  most: number,
): { page: [string, T][]; more: boolean } {
  const found = [...all].filter(([name]) => name.startsWith(prefix) && ordered(name) > ordered(after));
  found.sort(([a], [b]) => (ordered(a) < ordered(b) ? -1 : 1));
  const count = limit || most;
  return { page: found.slice(0, count), more: found.length > count };
}
