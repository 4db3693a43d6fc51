import { invalid } from "./errors.js";

// Registered symbols also work when an application loads both the CommonJS and the ES module.
/** @internal */
export const retryTag = Symbol.for("@flotilla/client/retryAfter");
const deferTag = Symbol.for("@flotilla/client/deferAck");

/**
 * Throw this in a push handler or a consumer to retry the message after a delay, instead of the usual backoff. The
 * attempt still counts.
 *
 * ```ts
 * throw retryAfter(60_000, new Error("the mail server is busy"));
 * ```
 */
export function retryAfter(delayMs: number, cause: unknown = "the handler requested a retry"): Error {
  return tagged(new Error(cause instanceof Error ? cause.message : String(cause), { cause }), retryTag, delayMs);
}

/**
 * Throw this in a push handler to end the request without acknowledging the message. Acknowledge it through
 * `Queue.received` within the timeout, which is at most 12 hours. Otherwise it is redelivered.
 */
export function deferAck(timeoutMs: number): Error {
  return tagged(new Error("only a push handler can defer an acknowledgement"), deferTag, timeoutMs);
}

/** @internal Returns the durations that were passed to `retryAfter` and `deferAck`. */
export function delaysOf(error: unknown): { retryMs: number | undefined; deferMs: number | undefined } {
  return { retryMs: Object(error)[retryTag], deferMs: Object(error)[deferTag] };
}

function tagged(error: Error, tag: symbol, ms: number): Error {
  if (!Number.isFinite(ms)) {
    throw invalid(`invalid duration ${ms}: expected a finite number of milliseconds`);
  }
  return Object.defineProperty(error, tag, { value: Math.min(Math.max(ms, 0), 12 * 3_600_000) });
}
