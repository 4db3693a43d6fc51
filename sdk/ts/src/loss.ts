import type { Any } from "@bufbuild/protobuf/wkt";
import type { Connection } from "./connection.js";
import { type FlotillaError, fromCall } from "./errors.js";
import { classifyFailure } from "./retry-loop.js";
import { background, equalJitter, exponential, pause } from "./time.js";

/** The delay before a claim is monitored for loss. Most claims are released sooner, and need no extra request. */
const firstMs = 100;
/** The maximum delay before monitoring resumes after a rejection. */
const pauseMaxMs = 60_000;

/**
 * Waits until a claim is lost independently of its lease, for example through a forced release, and returns the
 * cause. Returns `undefined` if the signal aborts first.
 */
export async function waitForLoss(
  connection: Connection,
  query: Any,
  ttlMs: number,
  signal: AbortSignal,
): Promise<FlotillaError | undefined> {
  await pause(firstMs, signal, background);
  for (let failures = 0; !signal.aborted;) {
    const requestedAt = performance.now();
    let pauseMs = Math.min(pauseMaxMs, ttlMs / 3); // after a restore, another client can get the lock within one TTL
    try {
      if (!(await connection.waitChannel?.wait(query, signal))) {
        pauseMs = ttlMs / 3; // as often as the lease is renewed
        await connection.operate({ case: "call", value: query }, query.value.length, { signal });
        // Retry sooner if the channel becomes available. A dropped connection disables it only briefly.
        pauseMs = Math.min(pauseMs, (connection.waitChannel?.closedForMs ?? ttlMs) + firstMs);
      }
    } catch (failure) {
      const error = fromCall(failure);
      if (error.reason === "FENCING_TOKEN_STALE") {
        return error;
      }
      failures = performance.now() - requestedAt > pauseMaxMs ? 1 : failures + 1;
      if (classifyFailure(error) === "outage") {
        pauseMs = Math.max(error.retryAfter ?? 0, equalJitter(exponential(firstMs, pauseMs, failures)));
      }
    }
    await pause(pauseMs, signal, background);
  }
  return undefined;
}
