// Drafts outlive the page that shows them: another page, another namespace and an ended sign-in leave them as they are. They are
// not stored, as documents may hold secrets, so the browser asks before the tab is closed.
import { signal } from "@preact/signals";
import { namespace } from "../../access.js";

export interface Draft {
  /** With line feeds alone, as a text area has it. */
  readonly text: string;
  readonly contentType: string;
  readonly comment: string;
  /** To how many callers it is served at first, as typed. Without it, the audience of a rollout stays. */
  readonly percent?: string;
  /** What the text was made from. */
  readonly original: string;
  /** The original ends its lines as Windows does, and so will the new version. */
  readonly crlf: boolean;
  /** The newest version that the person has seen. The server refuses the draft if there is a newer one. */
  readonly expected: bigint;
}

const drafts = signal<ReadonlyMap<string, Draft>>(new Map());

const keyOf = (name: string) => `${namespace.value} ${name}`;

export function draftOf(name: string): Draft | undefined {
  return drafts.value.get(keyOf(name));
}

/** keeper is what keeps the draft of a document of the present namespace, or drops it. */
export function keeper(name: string): (draft: Draft | undefined) => void {
  const key = keyOf(name);
  return (draft) => {
    const others = [...drafts.value].filter(([other]) => other !== key);
    drafts.value = new Map(draft === undefined ? others : [...others, [key, draft]]);
  };
}

addEventListener("beforeunload", (event) => {
  if ([...drafts.value.values()].some(({ text, original }) => text !== original)) {
    event.preventDefault();
  }
});
