// The differences of two values, in bounded time and room. Nothing here needs a browser.
import { structuredPatch } from "diff";
import { hexOf, indented, textOf } from "./text.js";

export interface Line {
  /** "⋯" stands for lines that are alike and left out. */
  readonly sign: "+" | "-" | " " | "⋯";
  /** In the newer value, or in the older one if the line was removed. */
  readonly number?: number;
  /** What has changed, between what has not. */
  readonly text: readonly [string, string, string];
}

export interface Comparison {
  readonly lines: readonly Line[];
  readonly added: number;
  readonly removed: number;
  /** There are more lines. */
  readonly cut: boolean;
}

const linesMax = 1000;
/** The search takes the square of the number of differences. */
const differencesMax = 2000;
const lettersMax = 400;

/** compare is "apart" for values with too many differences. */
export function compare(before: Uint8Array, after: Uint8Array): Comparison | "same" | "apart" {
  if (before.length === after.length && before.every((byte, i) => byte === after[i])) {
    return "same";
  }
  const [older, newer] = formsOf(before, after);
  const ended = (text: string) => (text === "" ? "" : text.replace(/\n?$/, "\n"));
  const patch = structuredPatch("", "", ended(older), ended(newer), "", "", { context: 3, maxEditLength: differencesMax });
  if (patch === undefined) {
    return "apart";
  }
  const lines: Line[] = [];
  for (const hunk of patch.hunks) {
    if (hunk.oldStart > 1) {
      lines.push({ sign: "⋯", text: ["", "", ""] });
    }
    let [old, fresh] = [hunk.oldStart, hunk.newStart];
    for (const [i, line] of hunk.lines.entries()) {
      const sign = line[0] === "+" || line[0] === "-" ? line[0] : " ";
      lines.push({ sign, number: sign === "-" ? old : fresh, text: parts(line.slice(1), partnerOf(hunk.lines, i)?.slice(1)) });
      old += sign === "+" ? 0 : 1;
      fresh += sign === "-" ? 0 : 1;
    }
  }
  const signed = (sign: string) => lines.filter((line) => line.sign === sign).length;
  return { lines: lines.slice(0, linesMax), added: signed("+"), removed: signed("-"), cut: lines.length > linesMax };
}

/** formsOf are the most readable form that both values have, and in which they differ. */
function formsOf(before: Uint8Array, after: Uint8Array): [string, string] {
  const [older, newer] = [textOf(before), textOf(after)];
  if (older !== undefined && newer !== undefined) {
    const [olderJson, newerJson] = [indented(older), indented(newer)];
    if (olderJson !== undefined && newerJson !== undefined && olderJson !== newerJson) {
      return [olderJson, newerJson];
    }
    const lines = (text: string) => text.replaceAll("\r\n", "\n").replace(/\n$/, "");
    if (lines(older) !== lines(newer)) {
      return [lines(older), lines(newer)];
    }
  }
  return [hexOf(before), hexOf(after)];
}

/** partnerOf is the line that took the place of this one, or whose place it took, where as many were removed as added. */
function partnerOf(lines: readonly string[], at: number): string | undefined {
  const run = (from: number, step: number, sign: string) => {
    let length = 0;
    while (lines[from + length * step]?.[0] === sign) {
      length++;
    }
    return length;
  };
  const border = lines[at]?.[0] === "-" ? at + run(at, 1, "-") : at - run(at, -1, "+") + 1;
  const removed = run(border - 1, -1, "-");
  if (lines[at]?.[0] === " " || removed !== run(border, 1, "+")) {
    return undefined;
  }
  return lines[at < border ? at + removed : at - removed];
}

/** parts divides a line into what it shares with its partner at both ends, and the words between. Long parts are cut far from the change. */
function parts(line: string, partner: string | undefined): Line["text"] {
  const front = (text: string) => (text.length > lettersMax ? `${text.slice(0, lettersMax)}…` : text);
  if (partner === undefined) {
    return [front(line), "", ""];
  }
  const shortest = Math.min(line.length, partner.length);
  let [head, tail] = [0, 0];
  while (head < shortest && line[head] === partner[head]) {
    head++;
  }
  while (head + tail < shortest && line.at(-1 - tail) === partner.at(-1 - tail)) {
    tail++;
  }
  const inWord = /[\p{L}\p{N}\p{M}\p{Cs}]/u;
  for (let steps = 0; steps < 20 && head > 0 && inWord.test(line[head - 1] ?? ""); steps++) {
    head--;
  }
  for (let steps = 0; steps < 20 && tail > 0 && inWord.test(line.at(-tail) ?? ""); steps++) {
    tail--;
  }
  const start = head > lettersMax ? `…${line.slice(head - lettersMax, head)}` : line.slice(0, head);
  return [start, front(line.slice(head, line.length - tail)), front(line.slice(line.length - tail))];
}
