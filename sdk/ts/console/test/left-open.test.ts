// Measures the node CPU and browser memory used by a console that is left open.
import assert from "node:assert/strict";
import { it, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Page } from "playwright-core";
import { cpuCost, measuredTabs } from "./cpu-cost.js";
import { cluster, open, setUp, slow } from "./rig.js";
import { stock, work } from "./shop.js";

const addresses = [
  "#/keys?key=orders/today",
  "#/keys?key=orders/eu/1000",
  "#/queues",
  "#/queues?name=invoices",
  "#/locks",
  "#/locks?name=reports",
  "#/services",
  "#/services?name=orders",
  "#/config?name=limits",
  "#/schedules?name=tick",
  "#/usage",
  "#/map",
  "#/tenants?name=acme",
];
const show = (t: TestContext, address: string) => open(t, address, { operator: /^#\/(map|tenants)/.test(address) });

if (!slow.skip) {
  setUp({}, () => stock(cluster.client));
}

/** changeKey writes a key every second for five seconds, which forces the console to reload the keys. */
async function changeKey(): Promise<void> {
  for (let i = 0; i < 5; i++) {
    await Promise.all([cluster.client.kv.put("orders/today", String(i)), sleep(1000)]);
  }
}

it("uses at most 1% of a CPU core on the node", slow, async (t) => {
  await work(cluster.client, AbortSignal.timeout(15_000));
  const over = [];
  for (const address of addresses) {
    const tabs = [];
    for (let i = 0; i < measuredTabs; i++) {
      const tab = await show(t, address);
      await tab.getByRole("heading", { level: 1 }).waitFor();
      tabs.push(tab);
    }
    const { baseline, perTab } = await cpuCost(cluster, tabs, { rounds: 1, period: changeKey });
    await Promise.all(tabs.map((tab) => tab.close()));
    t.diagnostic(`${address}: ${perTab.toFixed(2)} % above a baseline of ${baseline.toFixed(2)} %`);
    over.push(...(perTab > 1 ? [address] : []));
  }
  assert.deepEqual(over, []);
});

async function memoryOf(page: Page): Promise<{ heap: number; nodes: number }> {
  const session = await page.context().newCDPSession(page);
  await session.send("HeapProfiler.collectGarbage");
  const [{ usedSize }, { nodes, jsEventListeners }] = [
    await session.send("Runtime.getHeapUsage"),
    await session.send("Memory.getDOMCounters"),
  ];
  await session.detach();
  return { heap: usedSize, nodes: nodes + jsEventListeners };
}

it("does not leak memory over ten minutes of changes", slow, async (t) => {
  const ending = new AbortController();
  const working = work(cluster.client, ending.signal);
  const pages = [];
  for (const address of addresses) {
    pages.push(await show(t, address));
  }
  await sleep(120_000); // warm up the JIT and fill the lists
  const before = await Promise.all(pages.map(memoryOf));
  await sleep(600_000);
  const after = await Promise.all(pages.map(memoryOf));
  ending.abort();
  await working;
  const grown = addresses.filter((address, i) => {
    const [{ heap = 0, nodes = 0 } = {}, now = { heap: 0, nodes: 0 }] = [before[i], after[i]];
    t.diagnostic(
      `${address}: ${(heap / 1e6).toFixed(1)} to ${(now.heap / 1e6).toFixed(1)} MB, ${nodes} to ${now.nodes} nodes and listeners`,
    );
    return now.heap > heap + 1e6 || now.nodes > nodes * 1.5 + 200;
  });
  assert.deepEqual(grown, []);
});
