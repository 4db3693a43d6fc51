// Builds the files that the binary embeds. Run `node console/build.js FOLDER` in sdk/ts.
import { copyFile, mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { build } from "esbuild";

const [folder] = process.argv.slice(2);
if (folder === undefined) {
  throw new Error("name the folder to write to");
}
await mkdir(folder, { recursive: true });
const { metafile } = await build({
  entryPoints: { console: "console/src/main.tsx" },
  outdir: folder,
  tsconfig: "console/tsconfig.json",
  bundle: true,
  minify: true,
  format: "esm",
  target: ["chrome123", "firefox120", "safari17.5"],
  legalComments: "none",
  metafile: true,
});
for (const file of ["index.html", "icon.svg"]) {
  await copyFile(join("console/src", file), join(folder, file));
}

// The licences of the bundled packages require their text to be included.
const bundled = Object.keys(metafile.inputs).flatMap((path) => path.match(/node_modules\/((?:@[^/]+\/)?[^/]+)/)?.[1] ?? []);
const notices = [];
for (const name of [...new Set(bundled)].sort()) {
  const root = join("node_modules", name);
  const { version, license } = JSON.parse(await readFile(join(root, "package.json"), "utf8"));
  const file = (await readdir(root)).find((entry) => /^licen[cs]e/i.test(entry));
  const text = file === undefined ? "" : `\n\n${(await readFile(join(root, file), "utf8")).replaceAll("\r", "").trim()}`;
  notices.push(`${name} ${version}: ${license}${text}\n`);
}
await writeFile(join(folder, "licenses.txt"), notices.join(`\n${"-".repeat(80)}\n\n`));
