import type { Duration } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Data, encode } from "./bytes.js";
import { Entry, type EntryWithTtl } from "./entry.js";
import { FlotillaError, unsupported } from "./errors.js";
import type { AddRequest, ExtendTTLResponse, GetWithTTLResponse, PutRequest, TxnRequest } from "./gen/flotilla/v1/kv_pb.js";
import { durationOf, msOf } from "./time.js";

type Write = PutRequest | AddRequest | TxnRequest;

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

/** Converts an older server's rejection of a TTL to `UNIMPLEMENTED`. Returns other errors as is. */
export function explainTtl(request: Write, error: unknown): unknown {
  if (error instanceof FlotillaError && error.reason === "INVALID_FIELD" && sentAsTtlKey(request, error.metadata["field"] ?? "")) {
    return ttlUnsupported(error.outcomeUnknown);
  }
  return error instanceof FlotillaError && rejectsJsonTtl(error.cause) ? ttlUnsupported(error.outcomeUnknown) : error;
}

/** Reports whether an older server has rejected a TTL from a custom transport that uses JSON. */
export function rejectsJsonTtl(error: unknown): boolean {
  return error instanceof ConnectError && error.code === Code.InvalidArgument && error.rawMessage.includes('unknown field "ttl"');
}

/** Returns the error for a TTL that the server is too old to support. */
export function ttlUnsupported(outcomeUnknown = false): FlotillaError {
  return unsupported("a TTL in an add or a transaction", outcomeUnknown);
}

/** Reports whether a field path, such as `success[0].put.key`, names a key that the request sends as `ttlKey`. */
function sentAsTtlKey(request: Write, path: string): boolean {
  if ("ttlKey" in request) {
    return path === "key" && request.ttlKey.length > 0;
  }
  const [, branch, index, rest = ""] = /^(success|failure)\[(\d+)\]\.\w+\.(.+)$/.exec(path) ?? [];
  const step = (branch === "success" ? request.success : request.failure)[Number(index)]?.operation;
  return (step?.case === "put" || step?.case === "add" || step?.case === "txn") && sentAsTtlKey(step.value, rest);
}
