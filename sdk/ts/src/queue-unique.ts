import { invalid } from "./errors.js";
import { UniqueUntil } from "./gen/flotilla/v1/queue_pb.js";

/** Keeps others out that have the same key, until this message is begun or done. */
export type UniqueOptions =
  | {
      /** The queue has one message with this key at a time. Who sends another one gets the number of the first. */
      readonly uniqueKey: string;
      /** `"begun"`: until somebody receives it, and again while it waits after it came back. `"done"`: until it is acknowledged, a dead letter, or gone. */
      readonly uniqueUntil: "begun" | "done";
    }
  | { readonly uniqueKey?: never; readonly uniqueUntil?: never };

/** unique is what a message says of its key, as requests have it. Programs without types may get it wrong. */
export function unique({ uniqueKey, uniqueUntil }: UniqueOptions): { uniqueKey?: string; uniqueUntil?: UniqueUntil } {
  if (uniqueKey === undefined && uniqueUntil === undefined) {
    return {};
  }
  if (!uniqueKey) {
    throw invalid("is missing or empty: give the message a key, or leave out both uniqueKey and uniqueUntil", "uniqueKey");
  }
  if (uniqueUntil !== "begun" && uniqueUntil !== "done") {
    throw invalid(
      'must be set with uniqueKey, to "begun" (until the message is received) or "done" (until it is acknowledged)',
      "uniqueUntil",
    );
  }
  return { uniqueKey, uniqueUntil: uniqueUntil === "begun" ? UniqueUntil.BEGUN : UniqueUntil.DONE };
}
