import assert from "node:assert/strict";
import { describe, it, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Page } from "playwright-core";
import { Cluster } from "./cluster.js";
import { cpuCost, measuredTabs } from "./cpu-cost.js";
import { answerWith, madeUp } from "./map-answers.js";
import { cluster, firstView, inspect, open, press, setUp, slow } from "./rig.js";

const tabStops = (page: Page) => page.locator("main :is(a, button, input):not([tabindex='-1'])").count();

async function assertQuick(t: TestContext, page: Page, what: string): Promise<void> {
  const ms = await firstView(page, ".map-zone");
  t.diagnostic(`first view of ${what}: ${ms} ms`);
  assert.ok(ms <= 1000, `${ms} ms`);
}

/** assertCheap checks the CPU cost of each open map. */
async function assertCheap(t: TestContext, of: Cluster): Promise<void> {
  const pages = [];
  for (let i = 0; i < measuredTabs; i++) {
    pages.push(await open(t, "#/map", { operator: true, of }));
    await pages[i]?.getByRole("heading", { name: "Cluster is healthy" }).waitFor({ timeout: 600_000 });
  }
  const { baseline, perTab } = await cpuCost(of, pages, { rounds: 3, period: () => setTimeout(10_000) });
  t.diagnostic(`${baseline.toFixed(2)} % of a core with no map open, and ${perTab.toFixed(2)} % more for each map`);
  assert.ok(perTab <= 1, `${perTab} %`);
}

describe("the map of a large cluster", slow, () => {
  setUp({ nodes: 3 });

  it("uses at most 1% of a CPU core on a node in a three-node cluster", (t) => assertCheap(t, cluster));

  it("shows 100 nodes within a second, from a mock response", async (t) => {
    const page = await open(t, "#/tenants", { operator: true });
    const answer = madeUp(100, 1000, "flotilla-prod-");
    Object.assign(answer.nodes[57] ?? {}, { state: "dead" });
    await answerWith(page, answer);
    await press(page, page.getByRole("link", { name: "Map" }));
    await page.getByRole("heading", { name: /flotilla-prod-58. is dead/ }).waitFor();
    assert.equal(await page.locator(".map-lines a").first().innerText(), "flotilla-prod-58");
    assert.equal(await page.locator(".map-lines a").count(), 100);
    assert.ok((await tabStops(page)) < 150);
    await inspect(page, "map-100-nodes");
    await page.getByRole("searchbox").fill("777");
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: "Shard 777" }).waitFor();
    assert.equal(await page.locator(".map-lines [data-marked]").count(), 3);
    await inspect(page, "map-100-nodes-shard");
    await assertQuick(t, page, "100 nodes");
  });

  it("draws 1,000 replicas per node with few elements, from a mock response", async (t) => {
    const page = await open(t, "#/tenants", { operator: true });
    const answer = madeUp(3, 1000);
    Object.assign(answer.nodes[2] ?? {}, { silent: true });
    Object.assign(answer.shards[300]?.replicas[1]?.load ?? {}, { behind: 50_000n });
    await answerWith(page, answer);
    await page.evaluate('location.hash = "#/map?shard=500"');
    await page.getByRole("img", { name: "Replicas (down: 1000)" }).waitFor();
    assert.equal(await page.locator(".map-dots [data-role=marked]").count(), 3);
    assert.ok((await page.locator("main *").count()) < 1500);
    await inspect(page, "map-3000-replicas");
  });

  it("shows 1,000 shards within a second, using at most 1% of a CPU core", async (t) => {
    const large = await Cluster.start();
    t.after(() => large.stop());
    await large.shell("flotilla shard add 500 && flotilla shard add 483");
    const page = await open(t, "#/map", { operator: true, of: large });
    await page.getByText("1 to 20 of 1,000").waitFor();
    await page.getByRole("heading", { name: "Cluster is healthy" }).waitFor({ timeout: 600_000 });
    await press(page, page.getByRole("button", { name: "Next" }));
    await page.getByText("21 to 40 of 1,000").waitFor();
    await page.locator(".map-dots").click({ position: { x: 2, y: 2 } });
    await page.getByRole("heading", { name: "Shard 1", exact: true }).waitFor();
    assert.ok((await tabStops(page)) < 60);
    await inspect(page, "map-1000-shards");
    await t.test("first view", (t) => assertQuick(t, page, "1,000 shards"));
    await page.close();
    await t.test("cost", (t) => assertCheap(t, large));
  });
});
