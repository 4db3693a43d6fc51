import { invalid } from "./errors.js";
import type { KeyRange } from "./gen/flotilla/v1/kv_pb.js";
import { parseText } from "./json.js";

/** A key or a value. Strings are encoded as UTF-8. */
export type Data = string | Uint8Array;

/** A single key, all keys with a prefix, or the range from `start` (inclusive) to `end` (exclusive). */
export type Keys =
  | Data
  | {
      /** The prefix of the keys. */
      readonly prefix: Data;
    }
  | {
      /** The start of the range, inclusive. Default: no lower bound. */
      readonly start?: Data;
      /** The end of the range, exclusive. Default: no upper bound. */
      readonly end?: Data;
      readonly prefix?: never;
    };

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true }); // keeps a BOM, because it is part of the key or value
const loneSurrogate = /\p{Surrogate}/u;

export function encode(data: Data): Uint8Array<ArrayBuffer> {
  if (typeof data === "string") {
    if (loneSurrogate.test(data)) {
      throw invalid("the string has half of a surrogate pair, which UTF-8 cannot hold: call toWellFormed() on it, or pass bytes");
    }
    return encoder.encode(data);
  }
  if (!ArrayBuffer.isView(data)) {
    throw invalid(
      `keys and values must be strings or Uint8Arrays, not ${data === null ? "null" : typeof data}: use json(value) to encode JSON`,
    );
  }
  // Protobuf requires a buffer that is not shared with another thread.
  return data as Uint8Array<ArrayBuffer>;
}

/** Like `encode`, for a status text, which is often truncated and must not fail its call. It replaces half of a surrogate pair. */
export function encodeStatus(data: Data): Uint8Array<ArrayBuffer> {
  return typeof data === "string" ? encoder.encode(data) : encode(data);
}

export function decode(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Returns a string if the bytes are valid UTF-8, and the bytes otherwise, so that the result encodes to the same bytes. */
export function dataOf(bytes: Uint8Array): Data {
  try {
    return strict.decode(bytes);
  } catch {
    return bytes;
  }
}

const documentDecoder = new TextDecoder();

/** Decodes a document, without its byte order mark. */
export function decodeDocument(bytes: Uint8Array): string {
  return documentDecoder.decode(bytes);
}

/** Parses JSON, ignoring a byte order mark. */
export function parse(bytes: Uint8Array): unknown {
  return parseText(decodeDocument(bytes));
}

/** Converts keys to a protobuf range. */
export function keyRange(keys: Keys): Pick<KeyRange, "prefix" | "start" | "end"> {
  const none = new Uint8Array();
  if (typeof keys === "string" || keys instanceof Uint8Array) {
    const key = encode(keys);
    const after = new Uint8Array(key.length + 1);
    after.set(key);
    return { prefix: none, start: key, end: after };
  }
  if (keys.prefix !== undefined) {
    return { prefix: encode(keys.prefix), start: none, end: none };
  }
  return { prefix: none, start: encode(keys.start ?? ""), end: encode(keys.end ?? "") };
}

/** @internal Joins byte arrays. */
export function concat(parts: readonly Uint8Array[]): Uint8Array {
  const whole = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
