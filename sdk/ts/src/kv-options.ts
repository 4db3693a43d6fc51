import type { MessageInitShape } from "@bufbuild/protobuf";
import { type Keys, keyRange } from "./bytes.js";
import type { CallOptions } from "./call.js";
import { type PreconditionSchema, type RangeRequestSchema, SortTarget } from "./gen/flotilla/v1/kv_pb.js";

/** A precondition for a write. Set at most one field. */
export type Condition =
  | {
      /** The key was last modified at this revision. */
      readonly ifRevision: bigint;
      readonly ifAbsent?: never;
      readonly ifExists?: never;
    }
  | {
      /** The key does not exist. */
      readonly ifAbsent: true;
      readonly ifRevision?: never;
      readonly ifExists?: never;
    }
  | {
      /** The key exists. */
      readonly ifExists: true;
      readonly ifRevision?: never;
      readonly ifAbsent?: never;
    }
  | { readonly ifRevision?: never; readonly ifAbsent?: never; readonly ifExists?: never };

/** A lock that must still be held for a write to succeed. Get it from the lock's `fence` property. */
export interface Fence {
  /** The lock's name. */
  readonly lock: string;
  /** The holder's fencing token. */
  readonly token: bigint;
}

export interface ReadOptions extends CallOptions {
  /** The revision to read at. Default: the newest. */
  readonly revision?: bigint;
  /** Allows a cheaper read from a replica, which may return stale data. */
  readonly serializable?: boolean;
}

export interface ChangeOptions extends CallOptions {
  /** Rejects the request unless this lock is still held. */
  readonly fence?: Fence;
  /** Returns the entries that were replaced or deleted. */
  readonly previous?: boolean;
  /**
   * An idempotency key. If your application retries with the same ID, even after a restart, the write is applied
   * only once.
   */
  readonly requestId?: string;
}

export type PutOptions = ChangeOptions &
  Condition &
  (
    | {
        /** Attaches the key to this lease. */
        readonly lease?: bigint;
        readonly ttlMs?: never;
        readonly keepLease?: never;
      }
    | {
        /**
         * Deletes the key after this time, rounded up to whole seconds. Each successful write restarts the timer.
         */
        readonly ttlMs: number;
        readonly lease?: never;
        readonly keepLease?: never;
      }
    | {
        /** Keeps the key's lease, or its TTL and deadline. The key must exist. */
        readonly keepLease: true;
        readonly lease?: never;
        readonly ttlMs?: never;
      }
  );

/** Options for `KV.extendTtl`. */
export interface ExtendTtlOptions extends CallOptions {
  /** The new TTL, counted from now and rounded up to whole seconds. Default: the key's current TTL. */
  readonly ttlMs?: number;
  /** Rejects the request unless this lock is still held. */
  readonly fence?: Fence;
}

/** Options for `KV.add`. */
export type AddOptions = Omit<ChangeOptions, "previous"> &
  Condition & {
    /**
     * If this creates the key, deletes it after this time, rounded up to whole seconds. An existing key keeps its
     * expiry time.
     */
    readonly ttlMs?: number;
  };

export type DeleteOptions = ChangeOptions & Condition;

/** Filters and sorts a range read. */
export interface RangeQuery {
  /** The maximum number of keys. Default: no limit. */
  readonly limit?: number;
  /**
   * The sort field. Default: `key`. Other orders cannot be paginated, so the iteration ends with a `TOO_LARGE`
   * error if the result does not fit in one response.
   */
  readonly orderBy?: keyof typeof orders;
  /** Sorts in descending order. */
  readonly descending?: boolean;
  /** Omits the values. */
  readonly keysOnly?: boolean;
  /** Omits keys that were last modified before this revision. */
  readonly minRevision?: bigint;
  /** Omits keys that were last modified after this revision. */
  readonly maxRevision?: bigint;
  /** Omits keys that were created before this revision. */
  readonly minCreateRevision?: bigint;
  /** Omits keys that were created after this revision. */
  readonly maxCreateRevision?: bigint;
}

export interface RangeOptions extends ReadOptions, RangeQuery {}

/** The sort targets, by the name of their `Entry` field. */
const orders = {
  key: SortTarget.KEY,
  version: SortTarget.VERSION,
  createRevision: SortTarget.CREATE_REVISION,
  revision: SortTarget.MOD_REVISION,
  value: SortTarget.VALUE,
} as const;

/** Builds a range request. */
export function rangeRequest(keys: Keys, query: RangeQuery) {
  const { limit, orderBy = "key", descending = false, keysOnly = false } = query;
  return {
    keys: keyRange(keys),
    limit: limit === undefined || limit === Number.POSITIVE_INFINITY ? 0n : BigInt(limit),
    sortTarget: orders[orderBy],
    descending,
    keysOnly,
    minModRevision: query.minRevision ?? 0n,
    maxModRevision: query.maxRevision ?? 0n,
    minCreateRevision: query.minCreateRevision ?? 0n,
    maxCreateRevision: query.maxCreateRevision ?? 0n,
  } satisfies MessageInitShape<typeof RangeRequestSchema>;
}

/** Builds the precondition and fence fields of a write. */
export function conditions(options: Condition & { readonly fence?: Fence }): {
  precondition?: MessageInitShape<typeof PreconditionSchema>;
  fence?: Fence;
} {
  const { ifRevision, ifExists, ifAbsent, fence } = options;
  return {
    ...(ifRevision !== undefined && { precondition: { modRevision: ifRevision } }),
    ...(ifExists && { precondition: { mustExist: true } }),
    ...(ifAbsent && { precondition: { mustNotExist: true } }),
    ...(fence && { fence: { lock: fence.lock, token: fence.token } }),
  };
}
