import { type FlotillaError, fromCall, timeout, withOutcome } from "./errors.js";
import type { Health } from "./health.js";
import { backoff, pause } from "./time.js";

/**
 * For how long after its first attempt a change is tried again that may have been applied. Servers know a request by its id for ten
 * minutes, and the last attempt may take a while on its way.
 */
const knownMs = 9 * 60_000;
/** An attempt has at least so much time: with less it may end before it is known whether there was anybody to connect to. */
const attemptMinMs = 50;
/** How much longer calls wait at most once their client has retried too much. */
const spreadMs = 4000;
/** Retries are a tenth of the calls, some each second, and a start of some. */
const budgetMax = 20_000;
const retryCost = 10;
const budgetPerMs = 0.1;

/** Reasons for which a call is tried again: it was surely not done, or has a request id. */
const passing: ReadonlySet<string> = new Set([
  "NOT_LEADER",
  "SHARD_MOVING",
  "SHUTTING_DOWN",
  "SHARD_BUSY",
  "OUTCOME_UNKNOWN",
  "DEADLINE_EXCEEDED", // the server limits each attempt, even if the caller has more time
  "STREAM_STALLED",
  "UNREACHABLE",
]);

/** after is how long to wait before a call is worth another try; undefined if it never is. */
function after(error: FlotillaError): number | undefined {
  if (error.final) {
    return undefined;
  }
  if (passing.has(error.reason)) {
    return error.retryAfter ?? 0;
  }
  return error.reason === "QUOTA_EXCEEDED" ? error.retryAfter : undefined;
}

/** Attempt makes a call once. */
export interface Attempt<T> {
  /** It changes something, which may take place though no answer comes. */
  readonly changes: boolean;
  make(signal: AbortSignal, leftMs: number): Promise<T>;
  /** check throws if the request cannot be sent at all. */
  check(): void;
}

/**
 * Retries are those of a client. Many clients that retry must not keep a server down: after too many retries each waits longer, but none
 * is given up for that.
 */
export class Retries {
  readonly #health: Health;
  #budget = budgetMax;
  #filledAt = performance.now();
  /** The failure that was paid for last: all calls that it has ended travel together again, and cost little more than one. */
  #paid: unknown;

  constructor(health: Health) {
    this.#health = health;
  }

  /** run makes a call until that succeeds, its error is final, or its time or its signal ends. Its error says whether anything may have been changed. */
  async run<T>(attempt: Attempt<T>, timeoutMs: number, signal: AbortSignal): Promise<T> {
    let end = performance.now() + timeoutMs;
    let unknown = false;
    for (let attempts = 1; ; attempts++) {
      signal.throwIfAborted();
      const asked = performance.now();
      if (asked >= end) {
        throw timeout(undefined, unknown);
      }
      try {
        const result = await attempt.make(signal, Math.ceil(end - asked)); // whole, as it is sent
        this.#budget = Math.min(this.#budget + 1, budgetMax);
        this.#health.attempted();
        return result;
      } catch (failure) {
        signal.throwIfAborted();
        const error = fromCall(failure);
        this.#health.attempted(error);
        if (error.reason === "UNREACHABLE") {
          attempt.check(); // else it would fail again, and all that is sent with it
        }
        if (attempt.changes && error.outcomeUnknown && !unknown) {
          unknown = true;
          end = Math.min(end, asked + knownMs);
        }
        const wait = after(error);
        const left = end - performance.now() - attemptMinMs;
        if (wait === undefined || left <= wait) {
          throw withOutcome(error, unknown);
        }
        const pauseMs = wait + backoff(attempts) + (this.#spend(failure) ? 0 : spreadMs * (0.5 + Math.random() / 2));
        // A server that comes back late is still found.
        await pause(pauseMs <= left ? pauseMs : Math.max(wait, left * (0.5 + Math.random() / 2)), signal);
      }
    }
  }

  /** spend pays for another try, if there is enough left for it. */
  #spend(failure: unknown): boolean {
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
