// Diffs two values in bounded time and memory. This module does not need a browser.
import { structuredPatch } from "diff";
import { hexOf, indented, textOf } from "./text.js";

export interface Line {
  /** "⋯" marks omitted unchanged lines. */
  readonly sign: "+" | "-" | " " | "⋯";
  /** The line number in the newer value, or in the older value if the line was removed. */
  readonly number?: number;
  /** The unchanged prefix, the changed text and the unchanged suffix. */
  readonly text: readonly [string, string, string];
}

export interface Comparison {
  readonly lines: readonly Line[];
  readonly added: number;
  readonly removed: number;
  /** Whether the diff is truncated. */
  readonly cut: boolean;
}

const linesMax = 1000;
/** The cost of a diff is quadratic in the number of differences. */
const differencesMax = 2000;
const lettersMax = 400;

/** compare returns "apart" if the values have too many differences. */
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

/** formsOf returns both values in the most readable common format in which they differ. */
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

/** partnerOf pairs a removed line with the added line that replaced it, or vice versa, if equally many were removed and added. */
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

/**
 * parts splits a line into the prefix and suffix that it shares with its partner, and the changed words between them. Long parts are
 * truncated away from the change.
 */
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
