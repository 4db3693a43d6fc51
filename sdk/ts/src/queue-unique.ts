import { invalid } from "./errors.js";
import { UniqueUntil } from "./gen/flotilla/v1/queue_pb.js";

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
    }
  | { readonly uniqueKey?: never; readonly uniqueUntil?: never };

/**
 * Converts the uniqueness options to their protobuf form. It validates them, because JavaScript callers have no
 * type checks.
 */
export function unique({ uniqueKey, uniqueUntil }: UniqueOptions): { uniqueKey?: string; uniqueUntil?: UniqueUntil } {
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
  return { uniqueKey, uniqueUntil: uniqueUntil === "begun" ? UniqueUntil.BEGUN : UniqueUntil.DONE };
}
