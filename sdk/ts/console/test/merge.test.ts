import assert from "node:assert/strict";
import { it } from "node:test";
import { merge } from "../src/merge.js";

const block = (name: string, cpu: number) => `${name}:\n  limits:\n    cpu: ${cpu}\n    memory: 1\n`;
const limits = (staging: number, production: number) => block("staging", staging) + block("production", production);

it("never applies an edit to a different block of text that looks the same", () => {
  assert.equal(merge(limits(1, 1), limits(2, 1), limits(9, 1)), undefined);
  assert.equal(merge(limits(1, 1), block("test", 1) + limits(1, 1), limits(1, 9)), block("test", 1) + limits(1, 9));
});

it("merges separate changes, and rejects overlapping or adjacent changes", () => {
  const text = (letters: string) => [...letters].join("\n");
  const cases: [string, string, string | undefined][] = [
    ["Abcde", "abcdE", "AbcdE"],
    ["xyabcde", "abde", "xyabde"],
    ["bcde", "abcdexy", "bcdexy"],
    ["abxcde", "abxcdE", "abxcdE"],
    ["abcde", "x", "x"],
    ["abxcde", "abycde", undefined],
    ["ae", "abCde", undefined],
    ["aBcde", "abCde", undefined],
    ["Abcde", `abcde${"x".repeat(1001)}`, undefined],
  ];
  for (const [one, other, merged] of cases) {
    assert.equal(merge(text("abcde"), text(one), text(other)), merged && text(merged));
    assert.equal(merge(text("abcde"), text(other), text(one)), merged && text(merged));
  }
});
