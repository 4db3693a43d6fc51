import type { Rollout } from "#sdk/gen/flotilla/v1/config_pb.js";
import { draftStore } from "../../drafts.js";

export interface Draft {
  /** Uses LF line endings, like a text area. */
  readonly text: string;
  readonly contentType: string;
  readonly comment: string;
  /** The initial rollout percentage, as typed. If absent, that of `audience` applies. */
  readonly percent?: string;
  /** The rollout that the user has seen. The draft keeps its percentage and labels, even if someone else ends or changes it. */
  readonly audience: Rollout | undefined;
  /** The text that the edit started from. */
  readonly original: string;
  /** Whether the original has CRLF line endings, which the new version keeps. */
  readonly crlf: boolean;
  /** The newest version that the user has seen. The server rejects the draft if a newer version exists. */
  readonly expected: bigint;
}

export const { draftOf, keeper } = draftStore<Draft>();
