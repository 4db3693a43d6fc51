import assert from "node:assert/strict";
import { readdir, readFile } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { it } from "node:test";

const src = resolve(import.meta.dirname ?? "build", "..", "src");

/** Returns the source files that a file imports or re-exports, including type-only and dynamic imports. */
function importsOf(file: string, text: string): string[] {
  return [...text.matchAll(/\b(?:from |import[ (])"([.#][^"]*)"/g)].flatMap(([, path = ""]) =>
    path === "#transport"
      ? [join("transport", "node.ts"), join("transport", "web.ts")]
      : [join(dirname(file), path.replace(/\.js$/, ".ts"))],
  );
}

function assertNoCycle(sources: ReadonlyMap<string, string>): void {
  const checked = new Set<string>();
  const visit = (file: string, path: readonly string[]) => {
    assert.ok(!path.includes(file), `import cycle: ${[...path.slice(path.indexOf(file)), file].join(" -> ")}`);
    if (!checked.has(file)) {
      for (const next of importsOf(file, sources.get(file) ?? assert.fail(`cannot resolve ${file}`))) {
        visit(next, [...path, file]);
      }
      checked.add(file);
    }
  };
  for (const file of sources.keys()) {
    visit(file, []);
  }
}

it("has no import cycles", async () => {
  const sources = new Map<string, string>();
  for (const file of await readdir(src, { recursive: true })) {
    if (file.endsWith(".ts")) {
      sources.set(file, await readFile(join(src, file), "utf8"));
    }
  }
  assert.ok(sources.has("index.ts"));
  assertNoCycle(sources);
});

it("detects a cycle through every form of import", () => {
  const sources = new Map([
    ["a.ts", 'import type {\n  B,\n} from "./b.js";'],
    ["b.ts", 'export * from "./c.js";'],
    ["c.ts", 'type D = import("./d.js").D;'],
    ["d.ts", 'import "./a.js";'],
  ]);
  assert.throws(() => assertNoCycle(sources), /a.ts -> b.ts -> c.ts -> d.ts -> a.ts/);
});
