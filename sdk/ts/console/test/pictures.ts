import { createHash } from "node:crypto";
import { readdir, readFile } from "node:fs/promises";

/** Paths are relative to sdk/ts, where the tests run. */
export const folder = "../../docs/pictures";
/** The file that records which source version the screenshots show. */
export const stampFile = `${folder}/console.sha256`;

/** stamp hashes the sources that affect the screenshots. */
export async function stamp(): Promise<string> {
  const pictured = /^(app\.\w+|navigation\.tsx|pages\.ts|base\.css|pages\/(map|queues)\/.*\.(tsx|css))$/;
  const hash = createHash("sha256");
  for (const file of (await readdir("console/src", { recursive: true })).filter((path) => pictured.test(path)).sort()) {
    hash.update(await readFile(`console/src/${file}`));
  }
  return `${hash.digest("hex")}\n`;
}
