import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";

/** How long a test waits for something that must happen. Only a failing test takes this long. */
export const patienceMs = 60_000;

/** The TTL for tests that wait for a TTL to elapse on the server. It tolerates a renewal that is four seconds late. */
export const shortTtlMs = 6000;

/** eventually polls until a condition is true. */
export async function eventually(condition: () => boolean | Promise<boolean>, intervalMs = 20): Promise<void> {
  const deadline = performance.now() + patienceMs;
  while (!(await condition())) {
    assert.ok(performance.now() < deadline, `still false: ${condition}`);
    await setTimeout(intervalMs);
  }
}

/** throughout repeats a check for a duration. The last check starts after the duration has passed. */
export async function throughout(durationMs: number, check: () => Promise<void>): Promise<void> {
  const end = performance.now() + durationMs;
  while (performance.now() < end) {
    await check();
    await setTimeout(durationMs / 30);
  }
  await check();
}
