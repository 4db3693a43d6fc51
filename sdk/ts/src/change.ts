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
