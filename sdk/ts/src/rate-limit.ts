import { create } from "@bufbuild/protobuf";
import { encode } from "./bytes.js";
import { type FlotillaError, invalid } from "./errors.js";
import { type RateLimit as RateLimitMessage, RateLimitResultSchema, RateLimitSchema } from "./gen/flotilla/v1/ratelimit_pb.js";
import { durationOf, msOf } from "./time.js";

const nameBytesMax = 512;
const tokensMax = 2 ** 32 - 1;
const periodMaxMs = 366 * 24 * 3_600_000;

/** A token bucket and the cost of one call. */
export interface RateLimit {
  /** The bucket's name. */
  readonly name: string;
  /** The number of tokens that the bucket gains per period. */
  readonly rate: number;
  /** The period of the rate. */
  readonly periodMs: number;
  /** The number of tokens in a full bucket. */
  readonly burst: number;
  /** The number of tokens to take. */
  readonly cost: number;
}

/** A transaction condition that is true if a bucket has enough tokens. Create it with `RateLimiter.condition`. */
export interface RateLimitCondition {
  /** The bucket and the cost. */
  readonly rateLimit: RateLimit;
}

/** The decision of a rate limiter, and the state of the bucket. */
export interface RateLimitResult {
  /** Whether the bucket had enough tokens. After a read or a refund, whether it has enough now. */
  readonly allowed: boolean;
  /** The number of whole tokens that are left. */
  readonly remaining: number;
  /** The time until the bucket has enough tokens, or 0 if `allowed` is true. */
  readonly retryAfterMs: number;
  /** The time until the bucket is full. */
  readonly resetAfterMs: number;
  /** The error, if the check failed and was allowed only because of `failOpen`. The numbers are then 0. */
  readonly failedOpen?: FlotillaError;
  /** The quota error that kept a check with `failOpen` from reaching the bucket. The request is then denied. */
  readonly throttled?: FlotillaError;
}

/** @internal Validates and encodes a limit. The client validates it so that an outage or a cached denial cannot hide a mistake. */
export function limitMessage({ name, rate, periodMs, burst, cost }: RateLimit): RateLimitMessage {
  if (typeof name !== "string" || name === "" || encode(name).length > nameBytesMax) {
    throw invalid(`must be a string of 1 to ${nameBytesMax} bytes`, "name");
  }
  checkTokens("rate", rate, tokensMax);
  checkTokens("burst", burst, tokensMax);
  checkTokens("cost", cost, burst);
  if (!(periodMs >= 1 && periodMs <= periodMaxMs)) {
    throw invalid("must be from 1 millisecond to 366 days", "periodMs");
  }
  return create(RateLimitSchema, { name, rate, period: durationOf(periodMs), burst, cost });
}

/** @internal */
export function rateLimitResult({ allowed, remaining, retryAfter, resetAfter } = create(RateLimitResultSchema)): RateLimitResult {
  return { allowed, remaining, retryAfterMs: msOf(retryAfter), resetAfterMs: msOf(resetAfter) };
}

function checkTokens(field: string, tokens: number, max: number): void {
  if (!Number.isInteger(tokens) || tokens < 1 || tokens > max) {
    throw invalid(`must be an integer from 1 to ${max}, not ${tokens}`, field);
  }
}
