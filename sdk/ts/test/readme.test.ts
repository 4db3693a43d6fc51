import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, before, it } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { chromium } from "playwright-core";
import { browser } from "./chromium.js";
import { client, node } from "./node.js";
import { type Reader, readers } from "./readers.js";

const run = promisify(execFile);
const here = resolve(fileURLToPath(import.meta.url), "../..");
const root = resolve(here, "../..");

interface Snippet {
  readonly line: number;
  readonly text: string;
}

/** snippetsOf returns a page's code blocks in the given language. */
function snippetsOf(page: string, language: string): Snippet[] {
  const text = readFileSync(join(root, page), "utf8");
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms"))].map((found) => ({
    line: text.slice(0, found.index).split("\n").length + 1,
    text: found[1] ?? "",
  }));
}

/** shownBy returns the expected output of snippets, taken from the comment after each call. */
function shownBy(snippets: readonly Snippet[], page: string): string {
  return snippets
    .flatMap(({ text }) => text.split("\n"))
    .filter((line) => line.includes("console.log("))
    .map((line) => `${line.match(/\); \/\/ (.+)$/)?.[1] ?? assert.fail(`${page} does not say what this prints: ${line}`)}\n`)
    .join("");
}

const pages = readdirSync(join(root, "docs"), { recursive: true, encoding: "utf8" })
  .filter((name) => name.endsWith(".md"))
  .map((name) => `docs/${name}`)
  .concat("sdk/ts/README.md")
  .map((page) => ({ page, program: page.replaceAll(/\W/g, "-").toLowerCase(), snippets: snippetsOf(page, "ts") }))
  .filter(({ snippets }) => snippets.length > 0);
const [first, ...others] = snippetsOf("sdk/ts/README.md", "ts");
assert.ok(first);

/** programOf joins a page's snippets into one program. Each snippet gets its own client and signal. */
function programOf(snippets: readonly Snippet[], page: string, program: string): string {
  const { has = "", finds = "", namespace = program }: Reader = readers[page] ?? assert.fail(`add a fixture for ${page} to readers.ts`);
  const imported = /^ *import .*$/gm;
  const imports = [has, ...snippets.map(({ text }) => text)].flatMap((text) => text.match(imported) ?? []).map((line) => line.trim());
  const blocks = snippets.map(
    ({ line, text }) => `{ // ${page}:${line}
const client = open();
beginAnew();
${text.replaceAll(imported, "")}}
`,
  );
  return `import assert from "node:assert/strict";
import { createClient as connect, type Client } from "@flotilla/client";
${[...new Set(imports)].join("\n")}
const clients: Client[] = [];
const open = () => {
  const client = connect({ url: "${node.url}", apiKey: process.env.FLOTILLA_API_KEY ?? "", namespace: "${namespace}" });
  clients.push(client);
  return client;
};
const client = open();
let signal = new AbortController().signal;
let stop = () => {};
const beginAnew = () => {
  const until = new AbortController();
  signal = until.signal;
  stop = () => until.abort();
};
${has.replaceAll(imported, "")}
${blocks.join("")}${finds}
for (const client of clients) {
  client.close();
}
`;
}

const strictly = [
  ...["--target", "esnext", "--module", "nodenext", "--types", "node"],
  ...["--strict", "--exactOptionalPropertyTypes", "--noUncheckedIndexedAccess"],
];

let dir: string;

/** prints runs a program to completion, and returns its output. */
async function prints(program: string): Promise<string> {
  const env = { ...process.env, FLOTILLA_API_KEY: node.apiKey };
  const { stdout, stderr } = await run(process.execPath, [`${program}.js`], { cwd: dir, env, timeout: 120_000 });
  assert.equal(stderr, "");
  return stdout;
}

before(async () => {
  dir = await mkdtemp(join(tmpdir(), "flotilla-package-"));
  const { stdout } = await run("npm", ["pack", "--json", "--pack-destination", dir], { cwd: here });
  const [{ filename }] = JSON.parse(stdout);
  await writeFile(join(dir, "package.json"), '{"private": true, "type": "module"}');
  await run("npm", ["install", "--no-audit", "--no-fund", "--prefer-offline", `./${filename}`], { cwd: dir });
  for (const name of ["zod", "@types/node", "typescript"]) {
    await mkdir(join(dir, "node_modules", "@types"), { recursive: true });
    await symlink(join(here, "node_modules", name), join(dir, "node_modules", name)).catch(() => {}); // the link may already exist
  }
  await writeFile(join(dir, "first.ts"), first.text.replaceAll("http://127.0.0.1:7700", node.url));
  for (const { page, program, snippets } of pages) {
    const text = programOf(page === "sdk/ts/README.md" ? others : snippets, page, program);
    await writeFile(join(dir, `${program}.ts`), text.replaceAll("http://127.0.0.1:7700", node.url));
  }
  const programs = ["first.ts", ...pages.map(({ program }) => `${program}.ts`)];
  await run(join(here, "node_modules", ".bin", "tsc"), [...strictly, ...programs], { cwd: dir }).catch(({ stdout }) => assert.fail(stdout));
  await client.tenant.createNamespaces(pages.map(({ program }) => program));
});

after(() => rm(dir, { recursive: true }));

it("packs a complete package that runs the first example of its README", async () => {
  assert.equal(await prints("first"), shownBy([first], "sdk/ts/README.md"));
});

for (const { page, program, snippets } of pages) {
  it(`runs the examples in ${page}`, async () => {
    assert.equal(await prints(program), shownBy(page === "sdk/ts/README.md" ? others : snippets, page));
  });
}

it("has fixtures only for existing pages", () => {
  assert.deepEqual(Object.keys(readers).toSorted(), pages.map(({ page }) => page).toSorted());
});

it("has README links that work wherever the README is published", async () => {
  const manual = await readFile(join(here, "README.md"), "utf8");
  const links = [...manual.matchAll(/\]\(([^)]*)\)/g)].map(([, link]) => link ?? "");
  assert.ok(links.length > 8);
  for (const link of links) {
    const [, path = "", heading] = link.match(/^https:\/\/github\.com\/flotillakv\/flotilla\/blob\/main\/([^#]+)(?:#(.+))?$/) ?? [];
    assert.ok(existsSync(join(root, path)) && path !== "", link);
    const headings = [...readFileSync(join(root, path), "utf8").matchAll(/^#+ (.*)$/gm)].map(([, text = ""]) =>
      text
        .toLowerCase()
        .replaceAll(/[^\w -]/g, "")
        .replaceAll(" ", "-"),
    );
    assert.ok(heading === undefined || headings.includes(heading), link);
  }
});

it("streams changes to a web page over plain HTTP, as in docs/use/http.md", { timeout: 120_000 }, async () => {
  const [script] = snippetsOf("docs/use/http.md", "js");
  const site = createServer((_, response) => response.setHeader("Content-Type", "text/html").end("<!doctype html>"));
  await new Promise<void>((resolve) => site.listen(0, "127.0.0.1", resolve));
  const origin = `http://127.0.0.1:${(site.address() as AddressInfo).port}`;
  await client.tenant.setOrigins([origin]);
  const permissions = [{ actions: ["watch"], namespace: "default", prefix: "flags/" }] as const;
  const { token } = await client.tenant.token({ eventStream: true, permissions });
  const chrome = await chromium.launch({ executablePath: browser(), args: ["--no-sandbox"] });
  try {
    const tab = await chrome.newPage();
    await tab.goto(origin);
    await tab.evaluate(`{
      const [flotilla, token] = ${JSON.stringify([node.url, token])};
      const show = (change) => { window.shown = change; };
      ${script?.text}
    }`);
    let shown: { key: string; value: string } | undefined;
    while (shown === undefined) {
      await client.kv.put("flags/live", "on"); // repeat, because there is no signal that the stream has started
      shown = await tab.evaluate("window.shown");
    }
    assert.deepEqual([shown.key, shown.value], ["flags/live", "on"]);
  } finally {
    await chrome.close();
    site.close();
  }
});
