import { type FlotillaError, fromCall, timeout, withOutcome } from "./errors.js";
import type { Health } from "./health.js";
import { backoff, equalJitter, pause } from "./time.js";

/**
 * How long a write with an unknown outcome is retried. Servers remember request IDs for ten minutes, and the last
 * attempt needs time to arrive.
 */
const requestIdLifetimeMs = 9 * 60_000;
/**
 * The minimum time for an attempt. A shorter attempt could time out before it is known whether the connection was
 * refused.
 */
const attemptMinMs = 50;
/** The maximum extra delay once the retry budget is exhausted. */
const spreadMs = 4000;
/** The retry budget allows an initial burst, one retry per ten calls, and a few retries per second. */
const budgetMax = 20_000;
const retryCost = 10;
const budgetPerMs = 0.1;

/** The retryable reasons. Either the call was not applied, or its request ID makes a retry safe. */
const retryable: ReadonlySet<string> = new Set([
  "NOT_LEADER",
  "SHARD_MOVING",
  "SHUTTING_DOWN",
  "SHARD_BUSY",
  "OUTCOME_UNKNOWN",
  "DEADLINE_EXCEEDED", // the server limits each attempt, even if the caller has more time
  "STREAM_STALLED",
  "UNREACHABLE",
]);

/** Returns the minimum delay before a retry, or undefined if the error is not retryable. */
export function retryDelay(error: FlotillaError): number | undefined {
  if (error.final || error.metadata["forgotten"]) {
    return undefined;
  }
  if (retryable.has(error.reason)) {
    return error.retryAfter ?? 0;
  }
  return error.reason === "QUOTA_EXCEEDED" ? error.retryAfter : undefined;
}

/** One attempt of a call. */
export interface Attempt<T> {
  /** Whether the call is a write, which may be applied even if no response arrives. */
  readonly changes: boolean;
  /** Whether it must not be sent again once it may have been applied, like the creation of an API key. */
  readonly once?: boolean;
  make(signal: AbortSignal, leftMs: number): Promise<T>;
  /** Throws if the request cannot be encoded. */
  check(): void;
}

/**
 * Retries a client's calls within a budget, so that retries do not keep a server overloaded. An exhausted budget
 * increases the delays, but never fails a call.
 */
export class Retries {
  readonly #health: Health;
  #budget = budgetMax;
  #filledAt = performance.now();
  /**
   * The last failure charged to the budget. Calls that fail together are retried in one batch, so they are charged
   * once.
   */
  #paid: unknown;

  constructor(health: Health) {
    this.#health = health;
  }

  /**
   * Retries a call until it succeeds, fails permanently, times out or is aborted. The error reports whether a write
   * may have been applied.
   */
  async run<T>(attempt: Attempt<T>, timeoutMs: number, signal: AbortSignal): Promise<T> {
    let end = performance.now() + timeoutMs;
    let unknown = false;
    for (let attempts = 1; ; attempts++) {
      signal.throwIfAborted();
      const requestedAt = performance.now();
      if (requestedAt >= end) {
        throw timeout(undefined, unknown);
      }
      try {
        const result = await attempt.make(signal, Math.ceil(end - requestedAt)); // the timeout is sent as an integer
        this.#budget = Math.min(this.#budget + 1, budgetMax);
        this.#health.attempted();
        return result;
      } catch (failure) {
        signal.throwIfAborted();
        const error = fromCall(failure);
        this.#health.attempted(error);
        if (error.reason === "UNREACHABLE") {
          attempt.check(); // an unencodable request would fail its whole batch again
        }
        if (attempt.changes && error.outcomeUnknown && !unknown) {
          unknown = true;
          end = Math.min(end, requestedAt + requestIdLifetimeMs);
        }
        const wait = retryDelay(error);
        const left = end - performance.now() - attemptMinMs;
        if (wait === undefined || left <= wait || (unknown && attempt.once)) {
          throw withOutcome(error, unknown);
        }
        this.#health.waiting(error);
        const pauseMs = wait + backoff(attempts) + (this.spend(failure) ? 0 : equalJitter(spreadMs));
        // Shorten the delay to fit the deadline, in case the server recovers late.
        await pause(pauseMs <= left ? pauseMs : Math.max(wait, equalJitter(left)), signal);
      }
    }
  }

  /** Charges a retry to the budget. Returns false if the budget is exhausted. */
  spend(failure: unknown): boolean {
    const now = performance.now();
    this.#budget = Math.min(this.#budget + (now - this.#filledAt) * budgetPerMs, budgetMax);
    this.#filledAt = now;
    if (failure === this.#paid) {
      return true;
    }
    this.#paid = failure;
    if (this.#budget < retryCost) {
      return false;
    }
    this.#budget -= retryCost;
    return true;
  }
}
