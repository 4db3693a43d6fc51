// Measures how much CPU time open console tabs use on a node.
import assert from "node:assert/strict";
import type { CDPSession, Page } from "playwright-core";
import type { Cluster } from "./cluster.js";

/**
 * How many tabs of a page to measure together. A node's own usage can differ by 1% of a core between periods, which is as much as a
 * tab may cost. That error is divided by the number of tabs.
 */
export const measuredTabs = 5;

export interface CostOptions {
  /** Each round has two periods with running tabs, and two with paused tabs. */
  readonly rounds: number;
  /** Runs once per period, and determines its length. Every tab must poll at least once in that time. */
  readonly period: () => Promise<unknown>;
}

/** CPU usage of a node, in percent of one core. */
export interface Cost {
  /** The usage while the tabs are paused. */
  readonly baseline: number;
  /** The additional usage for each running tab. */
  readonly perTab: number;
}

/** pause waits until the tab has stopped. The command returns earlier, while the tab's latest requests may not have been reported yet. */
async function pause(session: CDPSession): Promise<void> {
  const paused = new Promise((resolve) => session.once("Debugger.paused", resolve));
  await session.send("Debugger.enable");
  await session.send("Debugger.pause");
  await paused;
}

/**
 * cpuCost measures the CPU usage that the tabs cause on the first node. A node's own usage drifts by more than a tab costs, especially
 * after it has started. To cancel that out, the tabs alternate between running and being paused in the debugger.
 */
export async function cpuCost(of: Cluster, tabs: readonly Page[], { rounds, period }: CostOptions): Promise<Cost> {
  const debuggers = await Promise.all(tabs.map((tab) => tab.context().newCDPSession(tab)));
  let requests = 0;
  for (const tab of tabs) {
    tab.on("request", () => requests++);
  }
  const measure = async (paused: boolean) => {
    requests = 0;
    const percent = await of.node(0).percentOfCore(period);
    assert.ok(
      paused ? requests <= tabs.length : requests >= tabs.length,
      `${requests} requests from ${paused ? "paused" : "running"} tabs`,
    );
    return percent;
  };
  let [running, baseline] = [0, 0];
  for (let round = 0; round < rounds; round++) {
    const first = await measure(false);
    await Promise.all(debuggers.map(pause));
    const [second, third] = [await measure(true), await measure(true)];
    await Promise.all(debuggers.map((session) => session.send("Debugger.disable")));
    const fourth = await measure(false);
    running += (first + fourth) / 2 / rounds;
    baseline += (second + third) / 2 / rounds;
  }
  return { baseline, perTab: (running - baseline) / tabs.length };
}
