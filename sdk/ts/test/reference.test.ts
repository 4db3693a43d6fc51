import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { it } from "node:test";

const dist = resolve(import.meta.dirname ?? "build", "..", "dist");

/** shown returns the public declarations, by file and name. */
async function shown(): Promise<Map<string, string[]>> {
  const { exports } = JSON.parse(await readFile(join(dist, "../package.json"), "utf8"));
  const declarations = new Map<string, string[]>();
  for (const { types } of Object.values(exports as Record<string, { types: string }>)) {
    const entry = await readFile(join(dist, "..", types), "utf8");
    for (const [, list = "", file = ""] of entry.matchAll(/export (?:type )?(\*|\{[^}]*\}) from "\.\/([\w-]+)\.js"/g)) {
      const lines = (await readFile(join(dist, `${file}.d.ts`), "utf8")).split("\n");
      for (let i = 0; i < lines.length; i++) {
        const name = lines[i]?.match(/^export (?:declare )?(?:abstract )?(?:class|interface|type|function|const) (\w+)/)?.[1];
        if (name !== undefined && (list === "*" || new RegExp(`\\b${name}\\b`).test(list))) {
          const end = lines.findIndex((line, at) => at >= i && /^(\}|\S.*;)$/.test(line));
          declarations.set(`${file}.${name}`, lines.slice(i, end + 1));
        }
      }
    }
  }
  return declarations;
}

it("documents every public member", async () => {
  const bare: string[] = [];
  for (const [name, lines] of await shown()) {
    lines.forEach((line, i) => {
      const member = line.match(/^ {4,}(?:static |abstract |readonly |get |set )*(\w+)\??[:(<]/)?.[1];
      const unnamed = member === undefined || member === "constructor" || /\?: (never|undefined);$/.test(line);
      if (!unnamed && !/\*\/\s*$/.test(lines[i - 1] ?? "")) {
        bare.push(`${name}: ${line.trim()}`);
      }
    });
  }
  assert.equal(bare.join("\n"), "");
});

it("does not expose internal declarations", async () => {
  const declarations = await shown();
  assert.ok(declarations.size > 100);
  for (const [name, lines] of declarations) {
    assert.doesNotMatch(lines.join("\n"), /@internal|\b(Connection|LeaseRenewer)\b/, name);
  }
});
