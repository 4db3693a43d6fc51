import type { Duration } from "@bufbuild/protobuf/wkt";
import { type Data, encode } from "./bytes.js";
import { Entry, type EntryWithTtl } from "./entry.js";
import type { ExtendTTLResponse, GetWithTTLResponse } from "./gen/flotilla/v1/kv_pb.js";
import { durationOf, msOf } from "./time.js";

/**
 * Builds the key and TTL fields of a write. With a TTL, the key is sent as `ttlKey`. A server that would ignore the
 * TTL ignores that field too, and rejects the write for its empty key.
 */
export function keyFields(key: Data, ttlMs: number | undefined): { key: Uint8Array } | { ttlKey: Uint8Array; ttl: Duration } {
  return ttlMs === undefined ? { key: encode(key) } : { ttlKey: encode(key), ttl: durationOf(ttlMs) };
}

/** Decodes a key and its remaining time. */
export function entryWithTtl({ kv, remainingTtl }: GetWithTTLResponse | ExtendTTLResponse): EntryWithTtl | undefined {
  return kv && Object.assign(new Entry(kv), { remainingMs: remainingTtl && msOf(remainingTtl) });
}
