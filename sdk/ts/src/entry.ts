import { decode, parse } from "./bytes.js";
import type { KeyValue } from "./gen/flotilla/v1/kv_pb.js";

/** One version of a key. */
export class Entry {
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /** The value as bytes. */
  readonly value: Uint8Array;
  /** The revision at which the key was created. */
  readonly createRevision: bigint;
  /** The revision of this version. */
  readonly revision: bigint;
  /** The number of writes since the key was created, starting at 1. */
  readonly version: bigint;
  /** The lease that the key is attached to, if any. */
  readonly lease: bigint | undefined;

  /** @internal */
  constructor(kv: KeyValue) {
    this.keyBytes = kv.key;
    this.value = kv.value;
    this.createRevision = kv.createRevision;
    this.revision = kv.modRevision;
    this.version = kv.version;
    this.lease = kv.lease === 0n ? undefined : kv.lease;
  }

  /** The key as text. */
  get key(): string {
    return decode(this.keyBytes);
  }

  /** The value as text. */
  text(): string {
    return decode(this.value);
  }

  /** Parses the value as JSON. An integer that a number would round becomes a bigint. */
  json(): unknown {
    return parse(this.value);
  }
}

/** A key and its remaining time. */
export interface EntryWithTtl extends Entry {
  /** The time until the key's TTL or lease expires, or `undefined` if the key does not expire. */
  readonly remainingMs: number | undefined;
}
