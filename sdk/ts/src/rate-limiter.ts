import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { Denials } from "./denials.js";
import { FlotillaError } from "./errors.js";
import { RateLimitService } from "./gen/flotilla/v1/ratelimit_pb.js";
import { type ChangeOptions, conditions } from "./kv-options.js";
import { limitMessage, type RateLimit, type RateLimitCondition, type RateLimitResult, rateLimitResult } from "./rate-limit.js";
import { retryDelay } from "./retry.js";

/** The default timeout of a check that fails open. */
const failOpenTimeoutMs = 1000;

/** The limit that a `RateLimiter` applies to each bucket. */
export interface RateLimiterOptions {
  /** The number of tokens that a bucket gains per period, at an even pace. */
  readonly rate: number;
  /** The period of the rate, from 1 millisecond to 366 days. Default: 1,000. */
  readonly periodMs?: number;
  /** The number of tokens in a full bucket. Default: `rate`. */
  readonly burst?: number;
  /**
   * Makes `check` allow a request if the cluster is unavailable, unless the client knows that the bucket is empty. If
   * the API key or the tenant is throttled, it denies the request. The check waits for at most a second, unless the
   * call sets `timeoutMs`. Other errors are still thrown, and a check with a `fence` never fails open. See
   * `RateLimitResult.failedOpen` and `RateLimitResult.throttled`.
   */
  readonly failOpen?: boolean;
}

/** Options for the calls that change a bucket. */
export type RateLimitCallOptions = Omit<ChangeOptions, "previous">;

/**
 * A distributed token bucket rate limiter. Each name has a separate bucket for each period, which starts full:
 *
 * ```ts
 * const limiter = client.rateLimiter({ rate: 100, periodMs: 60_000 });
 * const { allowed, retryAfterMs } = await limiter.check(`api/${user}`);
 * ```
 *
 * `get` requires the `read` permission on the name, and the other calls require `write`. For `check` and `condition`,
 * `rate-limit-check` is enough.
 */
export class RateLimiter {
  readonly #connection: Connection;
  readonly #namespace: string;
  readonly #options: RateLimiterOptions;
  readonly #denials: Denials;

  /** @internal */
  constructor(connection: Connection, namespace: string, options: RateLimiterOptions) {
    this.#connection = connection;
    this.#namespace = namespace;
    this.#options = { ...options };
    connection.denials ??= new Denials();
    this.#denials = connection.denials;
  }

  /**
   * Takes `cost` tokens if the bucket has them. A denial is a result, not an error, and takes nothing. The client
   * caches a denial for up to a second, for the same limit and an equal or higher cost. A cost above the burst is
   * invalid.
   */
  async check(name: string, cost = 1, options: RateLimitCallOptions = {}): Promise<RateLimitResult> {
    const failOpen = this.#options.failOpen && !options.fence;
    const limit = this.#limit(name, cost);
    const request = { ...this.#writeFields(options), limit: limitMessage(limit) };
    const timeoutMs = options.timeoutMs ?? Math.min(this.#connection.timeoutMs, failOpen ? failOpenTimeoutMs : Number.POSITIVE_INFINITY);
    const send = async () =>
      rateLimitResult((await this.#connection.call(RateLimitService.method.checkRateLimit, request, { ...options, timeoutMs })).result);
    this.#connection.closed.throwIfAborted();
    options.signal?.throwIfAborted();
    const startedAt = performance.now();
    try {
      // Only the server knows whether a request ID was already allowed, and whether a fence is stale.
      return await (options.requestId || options.fence ? send() : this.#denials.check(this.#namespace, limit, send));
    } catch (error) {
      if (failOpen && !options.signal?.aborted && error instanceof FlotillaError && (isOutage(error) || isThrottling(error))) {
        return this.#decideLocally(limit, error, startedAt);
      }
      throw error;
    }
  }

  /** Reads a bucket without taking tokens. The result says whether `cost` would be allowed. */
  async get(name: string, cost = 1, options: CallOptions = {}): Promise<RateLimitResult> {
    const request = { namespace: this.#namespace, limit: limitMessage(this.#limit(name, cost)) };
    return rateLimitResult((await this.#connection.call(RateLimitService.method.getRateLimit, request, options)).result);
  }

  /** Returns `cost` tokens to a bucket, up to its burst. */
  async refund(name: string, cost = 1, options: RateLimitCallOptions = {}): Promise<RateLimitResult> {
    const request = { ...this.#writeFields(options), limit: limitMessage(this.#limit(name, cost)) };
    try {
      return rateLimitResult((await this.#connection.call(RateLimitService.method.refundRateLimit, request, options)).result);
    } finally {
      this.#denials.forget(this.#namespace, name);
    }
  }

  /** Fills the buckets of a name, for all periods. */
  async reset(name: string, options: RateLimitCallOptions = {}): Promise<void> {
    try {
      await this.#connection.call(RateLimitService.method.resetRateLimit, { ...this.#writeFields(options), name }, options);
    } finally {
      this.#denials.forget(this.#namespace, name);
    }
  }

  /**
   * Returns a condition for a transaction's `if`. The tokens are taken only if all conditions are true and the
   * transaction commits. The bucket is in the transaction's namespace. A transaction never fails open.
   */
  condition(name: string, cost = 1): RateLimitCondition {
    return { rateLimit: this.#limit(name, cost) };
  }

  /** Decides a check that has failed. A flood of requests can get the caller throttled, so that must not turn the limit off. */
  #decideLocally(limit: RateLimit, error: FlotillaError, startedAt: number): RateLimitResult {
    const denial = this.#denials.pending(this.#namespace, limit);
    const waited = this.#connection.health.lastQuotaWait; // a check can time out because it waited on a quota
    const throttled = isThrottling(error) ? error : waited && waited.at >= startedAt ? waited.error : undefined;
    if (throttled === undefined) {
      return denial ?? { allowed: true, remaining: 0, retryAfterMs: 0, resetAfterMs: 0, failedOpen: error };
    }
    const waitMs = Math.max(throttled.retryAfter ?? 0, 1);
    return { allowed: false, remaining: 0, retryAfterMs: waitMs, resetAfterMs: waitMs, ...denial, throttled };
  }

  #limit(name: string, cost: number): RateLimit {
    const { rate, periodMs = 1000, burst = rate } = this.#options;
    return { name, rate, periodMs, burst, cost };
  }

  #writeFields(options: RateLimitCallOptions) {
    return { namespace: this.#namespace, requestId: options.requestId ?? this.#connection.requestId(), ...conditions(options) };
  }
}

/** Reports whether an error is about the request rate of the API key or the tenant. */
function isThrottling(error: FlotillaError): boolean {
  return error.reason === "QUOTA_EXCEEDED" && (error.metadata["limit"]?.endsWith("_per_second") ?? false);
}

/** Reports whether the cluster is unavailable or did not respond in time. */
function isOutage(error: FlotillaError): boolean {
  return error.reason !== "QUOTA_EXCEEDED" && (error.reason === "TIMEOUT" || retryDelay(error) !== undefined);
}
