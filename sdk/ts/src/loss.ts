import type { Any } from "@bufbuild/protobuf/wkt";
import type { Connection } from "./connection.js";
import { type FlotillaError, fromCall } from "./errors.js";
import { failureOf } from "./lasting.js";
import { background, pause } from "./time.js";

/** For how long a claim is held before its loss is waited for. Most are given back sooner, and cost nothing more. */
const firstMs = 100;
/** How long it takes at most until it is waited for again when that was refused, or the server is of a version that cannot tell. */
const pauseMaxMs = 60_000;

/** Awaiting is a way to wait for answers that may come late, without keeping the program from ending. */
export interface Awaiting {
  /** wait returns once there is an answer, and throws a refusal. It returns false if the way is closed now. */
  wait(question: Any, signal: AbortSignal): Promise<boolean>;
  /** For how long the way stays closed, if it ever is. */
  readonly closedForMs?: number;
}

/**
 * lossOf returns why a claim is not held any more although its lease may go on, as when an administrator takes it away;
 * `undefined` if the signal ends first.
 */
export async function lossOf(
  connection: Connection,
  question: Any,
  ttlMs: number,
  signal: AbortSignal,
): Promise<FlotillaError | undefined> {
  await pause(firstMs, signal, background);
  for (let failures = 0; !signal.aborted; ) {
    const asked = performance.now();
    let pauseMs = pauseMaxMs;
    try {
      if (!(await connection.awaiting?.wait(question, signal))) {
        pauseMs = ttlMs / 3; // as often as the lease is renewed
        await connection.operate({ case: "call", value: question }, question.value.length, { signal });
        // Or once the way is open again: one connection that was cut closes it for a moment.
        pauseMs = Math.min(pauseMs, (connection.awaiting?.closedForMs ?? ttlMs) + firstMs);
      }
    } catch (failure) {
      const error = fromCall(failure);
      if (error.reason === "FENCING_TOKEN_STALE") {
        return error;
      }
      failures = performance.now() - asked > pauseMaxMs ? 1 : failures + 1;
      if (failureOf(error) === "outage") {
        pauseMs = Math.max(error.retryAfter ?? 0, Math.min(pauseMs, firstMs * 2 ** Math.min(failures, 10)) * (0.5 + Math.random() / 2));
      }
    }
    await pause(pauseMs, signal, background);
  }
  return undefined;
}
