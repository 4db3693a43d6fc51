import { create } from "@bufbuild/protobuf";
import { type RateLimit, type RateLimitResult, RateLimitResultSchema, RateLimitService } from "../gen/flotilla/v1/ratelimit_pb.js";
import { durationOf } from "../time.js";
import { Table } from "./journal.js";
import { checkName, invalid } from "./refused.js";
import type { Space } from "./space.js";

const nameBytesMax = 512;
const periodsMax = 8;
const millisecondNs = 1_000_000n;

/** The stored state of a bucket. */
interface State {
  /** The tokens that the bucket lacked at `atMs`, multiplied by `periodNs` so that fractions are exact. */
  readonly used: bigint;
  readonly periodNs: bigint;
  readonly atMs: number;
  /** The time at which the bucket counts as full, regardless of the refill rate. */
  readonly fullMs: number;
}

/** A bucket as one call sees it: refilled up to now, at the call's rate. Amounts have the unit of `used`. */
interface Bucket extends State {
  readonly name: string;
  readonly gainPerMs: bigint;
  readonly burst: bigint;
  readonly cost: bigint;
}

/** The token buckets of a namespace. The client has already validated each limit and applied its defaults. */
export class RateLimits {
  readonly #space: Space;
  /** The buckets of each name, one for each period. */
  readonly #states: Table<string, readonly State[]>;

  constructor(space: Space) {
    this.#space = space;
    this.#states = new Table(space.journal);
    const { method } = RateLimitService;
    space.serve(method.checkRateLimit, ({ limit }) => {
      const bucket = this.#open(limit);
      if (allows(bucket)) {
        return { result: this.#take(bucket) };
      }
      space.forgetResponse();
      return { result: resultOf(bucket) };
    });
    space.serve(method.getRateLimit, ({ limit }) => ({ result: resultOf(this.#open(limit)) }));
    space.serve(method.refundRateLimit, ({ limit }) => ({ result: this.#refund(this.#open(limit)) }));
    space.serve(method.resetRateLimit, ({ name }) => {
      checkName("name", name, nameBytesMax);
      this.#states.delete(name);
      return {};
    });
  }

  /** Evaluates the limits in a list of conditions. It takes tokens only if the other conditions hold and all buckets have enough. */
  guard(limits: readonly RateLimit[], othersHold: boolean): RateLimitResult[] {
    if (new Set(limits.map(({ name }) => name)).size < limits.length) {
      throw invalid("compare", "must not name a rate limit twice: add up the costs instead");
    }
    const buckets = limits.map((limit) => this.#open(limit));
    const takes = othersHold && buckets.every(allows);
    return buckets.map((bucket) => (takes ? this.#take(bucket) : resultOf(bucket)));
  }

  #open(limit: RateLimit | undefined): Bucket {
    if (limit?.period === undefined) {
      throw invalid("limit", "must be set");
    }
    const { name, period } = limit;
    const periodNs = period.seconds * 1000n * millisecondNs + BigInt(period.nanos);
    const [gainPerMs, atMs] = [BigInt(limit.rate) * millisecondNs, Math.floor(this.#space.clock.now)];
    const call = { name, periodNs, gainPerMs, atMs, burst: BigInt(limit.burst) * periodNs, cost: BigInt(limit.cost) * periodNs };
    const state = this.#states.get(name)?.find((other) => other.periodNs === periodNs);
    if (state === undefined || atMs >= state.fullMs) {
      return { ...call, used: 0n, fullMs: atMs };
    }
    const used = minus(state.used, BigInt(atMs - state.atMs) * gainPerMs);
    return { ...call, used, fullMs: state.fullMs };
  }

  #take(bucket: Bucket): RateLimitResult {
    if (this.#others(bucket).length >= periodsMax) {
      throw invalid("period", `the name is already in use with ${periodsMax} other periods: use another name`);
    }
    const used = bucket.used + bucket.cost;
    return resultOf(this.#store({ ...bucket, used, fullMs: bucket.atMs + Number(divideUp(used, bucket.gainPerMs)) }), true);
  }

  #refund(bucket: Bucket): RateLimitResult {
    const refunded = { ...bucket, used: minus(bucket.used, bucket.cost) };
    return resultOf(this.#store({ ...refunded, fullMs: bucket.atMs + waitMs(refunded, bucket.burst) }));
  }

  #store(bucket: Bucket): Bucket {
    const { name } = bucket;
    const states = [bucket, ...this.#others(bucket)];
    this.#states.set(name, states);
    this.#space.at(Math.max(...states.map(({ fullMs }) => fullMs)), () => this.#states.get(name) === states && this.#states.delete(name));
    return bucket;
  }

  /** Returns the buckets of the name's other periods that are not full. */
  #others({ name, periodNs, atMs }: Bucket): State[] {
    return (this.#states.get(name) ?? []).filter((state) => state.periodNs !== periodNs && state.fullMs > atMs);
  }
}

function allows({ used, cost, burst }: Bucket): boolean {
  return used + cost <= burst;
}

function resultOf(bucket: Bucket, allowed = allows(bucket)): RateLimitResult {
  return create(RateLimitResultSchema, {
    allowed,
    remaining: Number(minus(bucket.burst, bucket.used) / bucket.periodNs),
    retryAfter: durationOf(allowed ? 0 : waitMs(bucket, bucket.cost)),
    resetAfter: durationOf(waitMs(bucket, bucket.burst)),
  });
}

/** Returns the time until the bucket has the given amount. */
function waitMs({ used, burst, gainPerMs, atMs, fullMs }: Bucket, amount: bigint): number {
  return Math.min(Number(divideUp(minus(used + amount, burst), gainPerMs)), fullMs - atMs);
}

/** Subtracts, but not below zero. */
function minus(a: bigint, b: bigint): bigint {
  return a > b ? a - b : 0n;
}

function divideUp(a: bigint, b: bigint): bigint {
  return (a + b - 1n) / b;
}
