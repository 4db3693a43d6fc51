import { draftStore } from "../../drafts.js";

export interface Draft {
  /** Uses LF line endings, like a text area. */
  readonly text: string;
  readonly contentType: string;
  readonly comment: string;
  /** The initial rollout percentage, as typed. If absent, an active rollout keeps its audience. */
  readonly percent?: string;
  /** The text that the edit started from. */
  readonly original: string;
  /** Whether the original has CRLF line endings, which the new version keeps. */
  readonly crlf: boolean;
  /** The newest version that the user has seen. The server rejects the draft if a newer version exists. */
  readonly expected: bigint;
}

export const { draftOf, keeper } = draftStore<Draft>();
