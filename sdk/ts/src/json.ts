// JSON.stringify and JSON.parse change some values silently. These functions keep them, or throw.
import { randomHex } from "./random.js";

/** Matches the strings, numbers, literals and brackets of valid JSON. */
export const tokens = /"[^"\\]*(?:\\.[^"\\]*)*"|[-+.\w]+|[[\]{}]/g;

/**
 * Encodes a value as JSON, for use with `put`. A bigint becomes a number with all its digits. It throws a `TypeError`
 * for a value that JSON cannot hold, such as `NaN`, a `Map` or a `Uint8Array`.
 */
export function json(value: unknown): string {
  return stringify(value, (what) => {
    throw new TypeError(`cannot encode ${what} as JSON`);
  });
}

/** Like `json`, but `unsupported` returns the replacement for a value that JSON cannot hold. */
export function stringify(value: unknown, unsupported: (what: string) => string): string {
  let marker: string | undefined; // the console supports browsers without JSON.rawJSON
  const text = JSON.stringify(value, function (this: Record<string, unknown>, name, part: unknown) {
    if (typeof part === "bigint") {
      marker ??= randomHex(16);
      return `${marker}${part}`;
    }
    const what = lossOf(this[name], part);
    return what === undefined ? part : unsupported(name === "" ? what : `${what} in ${JSON.stringify(name)}`);
  });
  if (text === undefined) {
    return JSON.stringify(unsupported("a function, a symbol or undefined"));
  }
  return marker === undefined ? text : text.replace(new RegExp(`"${marker}(-?\\d+)"`, "g"), "$1");
}

/** Describes a value that would be lost. `part` is the result of its `toJSON` method, if it has one. */
function lossOf(original: unknown, part: unknown): string | undefined {
  if (typeof part === "number" && !Number.isFinite(part)) {
    return String(part);
  }
  if (typeof original !== "object") {
    return undefined;
  }
  if (original instanceof Date && part === null) {
    return "an invalid Date";
  }
  if (ArrayBuffer.isView(original) || original instanceof ArrayBuffer) {
    return "bytes";
  }
  const lost = [Map, Set, RegExp, Error, Promise].find((type) => part instanceof type);
  return lost && `an instance of ${lost.name}`;
}

/** Parses JSON. An integer that a number would round becomes a bigint. */
export function parseText(text: string): unknown {
  const value: unknown = JSON.parse(text);
  if (!/\d{16}/.test(text)) {
    return value;
  }
  const marker = randomHex(16);
  const marked = text.replace(tokens, (token) => (isRounded(token) ? `"${marker}${token}"` : token));
  if (marked === text) {
    return value;
  }
  return JSON.parse(marked, (_, part) => (typeof part === "string" && part.startsWith(marker) ? BigInt(part.slice(marker.length)) : part));
}

/** Reports whether a token is an integer whose number has another value, or is written with other digits. */
function isRounded(token: string): boolean {
  return /^-?\d{16,}$/.test(token) && (String(Number(token)) !== token || BigInt(Number(token)) !== BigInt(token));
}
