// Property tests for the handling of user data, with random inputs from a fixed seed.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { it } from "node:test";
import { compare } from "../src/compare.js";
import { fromEditable, toEditable } from "../src/editable.js";
import { type Folder, listFolder, type Range } from "../src/pages/keys/folder.js";
import { indented, printf, quoted, spell, textOf, unspell } from "../src/text.js";

let state = 1;
function below(n: number): number {
  state = (state * 48_271) % 2_147_483_647;
  return state % n;
}
const oneOf = <T>(list: readonly T[]) => list[below(list.length)] as T;
const some = <T>(most: number, make: () => T) => Array.from({ length: below(most + 1) }, make);

const pieces = ["a", "\\", "x", "5c", "ff", "'", '"', "!", "$", " ", "\n", "\t", "=", "~", "é", "ש", "😀", "\u202e", "\ufeff", "\x7f"].map(
  (p) => Buffer.from(p),
);
const name = () => Uint8Array.from(Buffer.concat(some(8, () => (below(12) === 0 ? Buffer.of(1 + below(255)) : oneOf(pieces)))));

it("escapes every name reversibly, leaving no invisible characters", () => {
  for (let i = 0; i < 5000; i++) {
    const bytes = name();
    assert.deepEqual(unspell(spell(bytes)), bytes, spell(bytes));
    assert.doesNotMatch(spell(bytes), /[\p{Cc}\u202e\ufeff]/u);
  }
});

it("quotes every argument so that a shell preserves it", () => {
  const words = Array.from({ length: 1000 }, name);
  const printed = execFileSync("bash", { input: `printf '%s\\0' ${words.map(quoted).join(" ")}` });
  assert.deepEqual(printed, Buffer.concat(words.flatMap((word) => [word, Buffer.of(0)])));
});

const anyValue = () => {
  const odd = () => Buffer.from(oneOf(["\r", "\r\n", "\r\n", "\0", "%s", "\\c", "\\x0a"]));
  const bytes = Buffer.concat(some(4, () => oneOf([name, odd])()));
  const wide = () => Buffer.from(`\ufeff${bytes}`, "utf16le");
  return Uint8Array.from(oneOf([bytes, bytes, wide(), wide().swap16()]));
};

it("round-trips every value through a text area", () => {
  const formats = new Set<string>();
  for (let i = 0; i < 10_000; i++) {
    const bytes = anyValue();
    const { text, format } = toEditable(bytes);
    assert.doesNotMatch(text, /[\r\0]/);
    assert.deepEqual(fromEditable(text, format), bytes);
    formats.add(JSON.stringify(format));
  }
  assert.equal(formats.size, 9);
});

it("builds a shell command that prints any value exactly", () => {
  const values = Array.from({ length: 1000 }, anyValue);
  assert.deepEqual(execFileSync("bash", { input: values.map(printf).join("\n") }), Buffer.concat(values));
});

it("indents JSON like JSON.stringify, and preserves every token", () => {
  const value = (depth: number): unknown =>
    oneOf([
      () => Buffer.from(name()).toString() + oneOf(["", "{ }", "[", ", ", ": "]),
      () => oneOf([null, true, -1.5e300, 0]),
      () => some(depth, () => value(depth - 1)),
      () => Object.fromEntries(some(depth, () => [Buffer.from(name()).toString(), value(depth - 1)])),
    ])();
  for (let i = 0; i < 2000; i++) {
    const made = [value(4)];
    const text = JSON.stringify(made, null, below(3));
    assert.equal(indented(text), JSON.stringify(made, null, 2));
    assert.equal(indented(text.slice(0, below(text.length))), undefined);
  }
  assert.equal(indented('{"2":1.0,"1":12345678901234567890,"1":[ ]}'), '{\n  "2": 1.0,\n  "1": 12345678901234567890,\n  "1": []\n}');
  assert.ok((indented("[".repeat(3000) + "]".repeat(3000))?.length ?? 0) < 250_000);
});

it("decodes the text encodings that editors use", () => {
  const wide = Buffer.from("\ufeffgrüß", "utf16le");
  for (const saved of [Buffer.from("grüß"), Buffer.from("\ufeffgrüß"), wide, Buffer.from(wide).swap16()]) {
    assert.equal(textOf(saved), "grüß");
  }
  assert.equal(textOf(Buffer.from("grüß", "latin1")), undefined);
  assert.equal(textOf(Buffer.of(0x41, 0)), undefined);
});

it("finds every difference between two texts, and shows each line unchanged", () => {
  const lines = () => some(12, () => oneOf(["a", "b", "a b", "a  c", "", "😀😁", "😀😂"]));
  for (let i = 0; i < 2000; i++) {
    const [before, after] = [
      ["first", ...lines(), "last"],
      ["first", ...lines(), "last"],
    ];
    const found = compare(Buffer.from(before.join("\n")), Buffer.from(after.join("\n")));
    assert.equal(found === "same", before.join("\n") === after.join("\n"));
    if (typeof found === "object") {
      assert.equal(found.added - found.removed, after.length - before.length);
      for (const { sign, number = 0, text } of found.lines.filter((line) => line.sign !== "⋯")) {
        assert.equal(text.join(""), (sign === "-" ? before : after)[number - 1]);
      }
    }
  }
  for (const other of ["a\r\nb", "a\nb\n", "\ufeffa\nb"]) {
    const found = compare(Buffer.from("a\nb"), Buffer.from(other));
    assert.ok(typeof found === "object" && found.added > 0, JSON.stringify(other));
  }
  const numbers = (from: number) => Buffer.from(Array.from({ length: 100_000 }, (_, i) => from + i).join("\n"));
  assert.equal(compare(numbers(0), numbers(1e6)), "apart");
});

it("lists a folder correctly page by page, even if an earlier listing is out of date", async () => {
  const keys = () => [...new Set(some(120, () => `p${some(5, () => oneOf(["a", "/", "/", "0", ".", "\0", "\xff"])).join("")}`))].sort();
  let earlier: Folder | undefined;
  for (let i = 0; i < 500; i++) {
    const all = keys();
    const range: Range = async ({ start, limit }) => {
      const found = all.filter((key) => key >= start);
      return { keys: found.slice(0, limit).map((path) => ({ path, key: { revision: 1n, lease: 0n } })), more: found.length > limit };
    };
    const listed = [];
    for (let from: string | undefined = ""; from !== undefined; from = earlier.next) {
      earlier = await listFolder(range, "p", from, 1 + below(9), earlier);
      listed.push(...earlier.children.map(({ path }) => path));
    }
    assert.deepEqual(listed, [...new Set(all.map((key) => key.replace(/\/.*/s, "/")))]);
  }
});

it("stops listing a folder at the round-trip limit, and completes the listing on the next call", async () => {
  const folders = [..."abcdef"].map((name) => `${name}/`);
  const all = folders.flatMap((folder) => Array.from({ length: 20 }, (_, i) => `${folder}${10 + i}`));
  const range: Parameters<typeof listFolder>[0] = async ({ start, limit }) => {
    const rest = all.filter((path) => path >= start);
    return { keys: rest.slice(0, limit).map((path) => ({ path, key: { revision: 1n, lease: 0n } })), more: rest.length > limit };
  };
  const first = await listFolder(range, "", "", 10, undefined, 4);
  assert.deepEqual([first.children.map(({ path }) => path), first.partial], [folders.slice(0, 4), true]);
  const second = await listFolder(range, "", "", 10, first, 4);
  assert.deepEqual([second.children.map(({ path }) => path), second.partial], [folders, undefined]);
});
