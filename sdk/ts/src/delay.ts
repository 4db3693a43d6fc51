import { invalid } from "./errors.js";

// Registered symbols also work when an application loads both the CommonJS and the ES module.
/** @internal */
export const retryTag = Symbol.for("@flotilla/client/retryAfter");
const deferTag = Symbol.for("@flotilla/client/deferAck");
const snoozeTag = Symbol.for("@flotilla/client/snooze");

const delayMsMax = 12 * 3_600_000;

/**
 * Throw this in a push handler or a consumer to retry the message after a delay, instead of the usual backoff. The
 * attempt still counts, unlike with `snooze`.
 *
 * ```ts
 * throw retryAfter(60_000, new Error("the mail server is busy"));
 * ```
 */
export function retryAfter(delayMs: number, cause: unknown = "the handler requested a retry"): Error {
  return tagged(new Error(cause instanceof Error ? cause.message : String(cause), { cause }), retryTag, delayMs);
}

/**
 * Throw this in a consumer's handler to postpone the message without using an attempt. It is not reported as a
 * failure. A delay above 12 hours throws `INVALID_FIELD`, which fails the attempt. In a push handler, it is the same
 * as `retryAfter`, so the attempt counts.
 *
 * ```ts
 * throw snooze(5 * 60_000);
 * ```
 */
export function snooze(delayMs: number): Error {
  return tagged(retryAfter(checkedSnooze(delayMs), "the handler snoozed the message"), snoozeTag, delayMs);
}

/** @internal Returns the delay of a snooze, or throws if it is too long. */
export function checkedSnooze(delayMs: number): number {
  if (delayMs > delayMsMax) {
    throw invalid(`a snooze can last at most 12 h (got ${delayMs} ms): snooze again when the message is redelivered`, "delayMs");
  }
  return Math.max(delayMs, 0);
}

/**
 * Throw this in a push handler to end the request without acknowledging the message. Acknowledge it through
 * `Queue.received` within the timeout, which is at most 12 hours. Otherwise it is redelivered.
 */
export function deferAck(timeoutMs: number): Error {
  return tagged(new Error("only a push handler can defer an acknowledgement"), deferTag, timeoutMs);
}

/** @internal Returns the durations that were passed to `retryAfter`, `deferAck` and `snooze`. */
export function delaysOf(error: unknown): Record<"retryMs" | "deferMs" | "snoozeMs", number | undefined> {
  return { retryMs: Object(error)[retryTag], deferMs: Object(error)[deferTag], snoozeMs: Object(error)[snoozeTag] };
}

function tagged(error: Error, tag: symbol, ms: number): Error {
  if (!Number.isFinite(ms)) {
    throw invalid(`invalid duration ${ms}: expected a finite number of milliseconds`);
  }
  return Object.defineProperty(error, tag, { value: Math.min(Math.max(ms, 0), delayMsMax) });
}
