/**
 * A smaller client with only keys and watches, for web pages that must load quickly.
 *
 * @module @flotilla/client/keys
 */

import { type ClientOptions, connect } from "./connect.js";
import { KV } from "./kv.js";

/** Creates a client with only keys and watches. Its bundle is about two thirds the size of the full client. */
export function createKeys(options: ClientOptions): KV {
  return new KV(connect(options), options.namespace ?? "default");
}

export type { Data, Keys } from "./bytes.js";
export type { Change } from "./change.js";
export type { ClientOptions } from "./connect.js";
export { Entry, type EntryWithTtl } from "./entry.js";
export { AccessError, CompactedError, ConflictError, FlotillaError, QuotaError, UnavailableError } from "./errors.js";
export { json } from "./json.js";
export { KV } from "./kv.js";
export { type TypedEntry, type TypedEntryWithTtl, TypedKV, type UpdateOptions } from "./kv-typed.js";
export { Live, type LiveOptions } from "./live.js";
