// Makes dist/cjs, for programs and test runners that load the package with require.
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import { build } from "esbuild";

const files = (await readdir("src", { recursive: true })).filter((file) => file.endsWith(".ts") && !file.includes("/admin/"));
const made = await build({
  entryPoints: files.map((file) => `src/${file}`),
  outdir: "dist/cjs",
  outbase: "src",
  outExtension: { ".js": ".cjs" },
  format: "cjs",
  platform: "node",
  target: "node26",
  write: false,
});
/** ofCommonJs has a file lead to others of its kind. */
const ofCommonJs = (text) => text.replaceAll(/(["'])(\.\.?\/[^"']+)\.js\1/g, "$1$2.cjs$1");
for (const { path, text } of made.outputFiles) {
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, ofCommonJs(text));
}
for (const file of files) {
  const types = await readFile(`dist/${file.replace(/\.ts$/, ".d.ts")}`, "utf8");
  await writeFile(`dist/cjs/${file.replace(/\.ts$/, ".d.cts")}`, ofCommonJs(types));
}
