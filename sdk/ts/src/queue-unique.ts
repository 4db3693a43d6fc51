import type { Duration } from "@bufbuild/protobuf/wkt";
import { invalid } from "./errors.js";
import { UniqueUntil } from "./gen/flotilla/v1/queue_pb.js";
import { durationOf } from "./time.js";

/** Prevents duplicates with the same key until this message is started or finished. */
export type UniqueOptions =
  | {
      /** The queue holds at most one message with this key. Sending a duplicate returns the ID of the existing message. */
      readonly uniqueKey: string;
      /**
       * How long the key is reserved. With `"begun"`, it is reserved until the message is received, and again while
       * it waits for redelivery. With `"done"`, it is reserved until the message is acknowledged, dead-lettered or
       * deleted.
       */
      readonly uniqueUntil: "begun" | "done";
      readonly replace?: never;
      readonly maxWaitMs?: never;
    }
  | {
      /** Identifies the message to replace. */
      readonly uniqueKey: string;
      /** Defaults to `"begun"` with `replace`, and is required otherwise. */
      readonly uniqueUntil?: "begun";
      /**
       * Debounces: cancels the waiting message with the same key, so that the delay starts again. A message in flight
       * is not replaced. It also requires the `queue-receive` permission.
       */
      readonly replace?: boolean; // if it were required, TypeScript would reject options that are spread conditionally
      /** Ends the delay at most this long after the first of the replaced messages was sent. */
      readonly maxWaitMs?: number;
    }
  | { readonly uniqueKey?: never; readonly uniqueUntil?: never; readonly replace?: never; readonly maxWaitMs?: never };

/**
 * Converts the uniqueness options to their protobuf form. It validates them, because JavaScript callers have no
 * type checks.
 */
export function unique(options: UniqueOptions): { uniqueKey?: string; uniqueUntil?: UniqueUntil; replace?: boolean; maxWait?: Duration } {
  const { uniqueKey, replace = false, maxWaitMs } = options;
  const uniqueUntil = options.uniqueUntil ?? (replace ? "begun" : undefined);
  if (maxWaitMs !== undefined && !replace) {
    throw invalid("requires replace", "maxWaitMs");
  }
  if (uniqueKey === undefined && uniqueUntil === undefined) {
    return {};
  }
  if (!uniqueKey) {
    throw invalid("is missing or empty: set a key, or omit both uniqueKey and uniqueUntil", "uniqueKey");
  }
  if (uniqueUntil !== "begun" && uniqueUntil !== "done") {
    throw invalid(
      'must be set with uniqueKey, to "begun" (until the message is received) or "done" (until it is acknowledged)',
      "uniqueUntil",
    );
  }
  return {
    uniqueKey,
    uniqueUntil: uniqueUntil === "begun" ? UniqueUntil.BEGUN : UniqueUntil.DONE,
    replace,
    ...(maxWaitMs !== undefined && { maxWait: durationOf(maxWaitMs) }),
  };
}
