import type { Entry } from "#sdk/entry.js";
import { draftStore } from "../../drafts.js";
import { type Format, toEditable } from "../../editable.js";

export interface Draft {
  readonly text: string;
  readonly format: Format;
  /** The text that the edit started from. */
  readonly original: string;
  /** The version that the edit started from, or undefined for a new key. The write is checked against its revision. */
  readonly base: Entry | undefined;
}

/** Drafts are indexed by the escaped key (see `spell`). */
export const { draftOf, keeper } = draftStore<Draft>();

export function draftFrom(base: Entry | undefined): Draft {
  const { text, format } = toEditable(base?.value ?? new Uint8Array());
  return { text, format, original: text, base };
}
