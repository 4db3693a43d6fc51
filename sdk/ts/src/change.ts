import type { Entry } from "./entry.js";

/** A change to a key. */
export type Change =
  | {
      /** The type of change. */
      readonly type: "put";
      /** The key as text. */
      readonly key: string;
      /** The new entry. */
      readonly entry: Entry;
      readonly expired?: never;
      /** The previous entry, if the `previous` option was set. */
      readonly previous: Entry | undefined;
      /** The revision of the change. */
      readonly revision: bigint;
    }
  | {
      /** The type of change. */
      readonly type: "delete";
      /** The key as text. */
      readonly key: string;
      readonly entry?: never;
      /** True if the key's TTL or lease expired. Unset if a client deleted the key or revoked its lease. */
      readonly expired?: boolean;
      /** The previous entry, if the `previous` option was set. */
      readonly previous: Entry | undefined;
      /** The revision of the change. */
      readonly revision: bigint;
    };

/** The changes of zero or more complete revisions. */
export interface ChangeBatch {
  /** All changes up to this revision have been delivered. Resume from the next revision to avoid gaps and duplicates. */
  readonly revision: bigint;
  /** The changes. A progress notification has none. */
  readonly changes: readonly Change[];
}
