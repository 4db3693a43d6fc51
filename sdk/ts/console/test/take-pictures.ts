// Takes the pictures of the manual, of a real cluster at work: `make picture-console`.
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "./cluster.js";
import { folder, stamp, stampFile } from "./pictures.js";
import { launch } from "./rig.js";
import { stock, work } from "./shop.js";

/** The same type on whichever machine they are taken. */
const font = await readFile("node_modules/@fontsource-variable/inter/files/inter-latin-wght-normal.woff2");
const workMs = 60_000;

console.log("starting six nodes");
const [cluster, browser] = await Promise.all([Cluster.start({ nodes: 6, flags: ["--data-shards", "11"] }), launch()]);
try {
  const show = async (link: string, address: string, height: number) => {
    const page = await browser.newPage({ viewport: { width: 1280, height }, deviceScaleFactor: 1.5 });
    await page.goto(await cluster.shell(link));
    await page.getByRole("banner").waitFor();
    await page.evaluate(
      async ([bytes, hash]) => {
        document.fonts.add(await new FontFace("Pictured", Uint8Array.from(bytes), { weight: "100 900" }).load());
        document.documentElement.style.fontFamily = "Pictured, system-ui";
        location.hash = hash;
      },
      [[...font], address] as const,
    );
    return page;
  };
  const others = ["billing", "search", "staging"];
  await cluster.client.tenant.createNamespaces(others);
  await stock(cluster.client);
  const pages = { map: await show("flotilla operator console", "#/map", 720), queues: await show("flotilla console", "#/queues", 560) };
  const ending = new AbortController();
  const working = Promise.all(["default", ...others].map((name) => work(cluster.client.namespace(name), ending.signal)));
  console.log(`working for ${workMs / 1000} s`);
  await sleep(workMs);
  await mkdir(folder, { recursive: true });
  for (const [name, page] of Object.entries(pages)) {
    await page.screenshot({ path: `${folder}/${name}.png` });
  }
  await writeFile(stampFile, await stamp());
  ending.abort();
  await working;
} finally {
  await Promise.all([browser.close(), cluster.stop()]);
}
