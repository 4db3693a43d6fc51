// The TypeScript driver of tests/bench. It reads slices from stdin and writes their outcomes to stdout, each as a line of JSON.
import { createInterface } from "node:readline";
import { bare } from "./bare.js";
import { flotilla } from "./flotilla.js";
import { peer } from "./peer.js";
import { workloads } from "./workloads.js";

/** @type {Record<string, () => import("./workloads.js").Side>} */
const connect = { flotilla, peer, bare };
/** @type {Map<string, import("./workloads.js").Side>} */
const sides = new Map();

for await (const line of createInterface({ input: process.stdin })) {
  try {
    const slice = JSON.parse(line);
    const side = sides.getOrInsertComputed(slice.side, connect[slice.side]);
    console.log(JSON.stringify(await workloads[slice.workload](side, slice)));
  } catch (error) {
    console.log(JSON.stringify({ error: String(error) }));
  }
}
await Promise.all(sides.values().map((side) => side.close()));
