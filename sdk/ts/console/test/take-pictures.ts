// Takes the manual's screenshots from a real cluster under load: `make picture-console`.
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "./cluster.js";
import { folder, stamp, stampFile } from "./pictures.js";
import { launch } from "./rig.js";
import { stock, work } from "./shop.js";

/** Use the same fonts on every machine. */
const font = await readFile("node_modules/@fontsource-variable/inter/files/inter-latin-wght-normal.woff2");
const workMs = 60_000;
const settleMaxMs = 15_000;

/** leaders counts the shards that each node leads. */
async function leaders(cluster: Cluster): Promise<number[]> {
  const metrics = await Promise.all(cluster.nodes.map(async (node) => (await fetch(`http://${node.addresses.ops}/metrics`)).text()));
  return metrics.map((text) => text.match(/^flotilla_shard_is_leader\S* 1$/gm)?.length ?? 0);
}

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
  // Leaders are balanced by load, so every shard gets a namespace to serve.
  const others = ["billing", "search", "staging", "mail", "shipping", "reports", "accounts", "catalog", "support", "web"];
  await cluster.client.tenant.createNamespaces(others);
  await stock(cluster.client);
  const pages = { map: await show("flotilla operator console", "#/map", 720), queues: await show("flotilla console", "#/queues", 560) };
  const ending = new AbortController();
  // The other namespaces get batches of puts, because running the whole shop in each would overload a small machine.
  const write = async (name: string) => {
    const { kv } = cluster.client.namespace(name);
    while (!ending.signal.aborted) {
      await Promise.all([sleep(1000), ...Array.from({ length: 30 }, (_, i) => kv.put(`items/${i}`, name))]);
    }
  };
  const working = Promise.all([work(cluster.client.namespace("default"), ending.signal), ...others.map(write)]);
  console.log(`working for ${workMs / 1000} s`);
  await sleep(workMs);
  for (const deadline = Date.now() + settleMaxMs; ; await sleep(5000)) {
    const counts = await leaders(cluster);
    console.log(`leaders on each node: ${counts.join(" ")}`);
    // A node that only follows busy shards can be balanced without any leaders, so an even spread is not required.
    if (counts.every((count) => count >= 1 && count <= 3) || Date.now() > deadline) {
      break;
    }
  }
  await sleep(5000); // wait for the pages to poll the latest state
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
