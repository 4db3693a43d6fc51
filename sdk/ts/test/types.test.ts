import assert from "node:assert/strict";
import { readdir, readFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { it } from "node:test";

it("has no `any` type in its published type declarations", async () => {
  const dist = resolve(import.meta.dirname ?? "build", "..", "dist");
  const files = (await readdir(dist, { recursive: true })).filter((file) => file.endsWith(".d.ts") && !file.startsWith("gen"));
  assert.ok(files.includes("index.d.ts"));
  for (const file of files) {
    const code = (await readFile(join(dist, file), "utf8")).replaceAll(/\/\*.*?\*\/|\/\/[^\n]*/gs, "");
    const found = code.split("\n").filter((line) => /\bany\b/.test(line));
    assert.deepEqual(found, [], file);
  }
});
