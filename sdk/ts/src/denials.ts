import type { RateLimit, RateLimitResult } from "./rate-limit.js";

/** The longest time for which a denial is cached, and so for which a refund by another client can go unnoticed. */
const lifetimeMaxMs = 1000;

interface Denial {
  readonly limit: RateLimit;
  readonly result: RateLimitResult;
  readonly receivedAt: number;
  readonly requestedAt: number;
}

/** Caches a client's recent denials, so that a caller who is over a limit does not use up the tenant's request rate. */
export class Denials {
  /** The latest denial of each bucket, oldest first. */
  readonly #denials = new Map<string, Denial>();
  readonly #capacity: number;
  /** Counts calls of `forget`. A denial that was in flight during such a call may be stale. */
  #generation = 0;

  constructor(capacity = 10_000) {
    this.#capacity = capacity;
  }

  /** Returns a cached denial if it applies to the limit. Otherwise calls `send`, and caches a denial from it. */
  async check(namespace: string, limit: RateLimit, send: () => Promise<RateLimitResult>): Promise<RateLimitResult> {
    const key = keyOf(namespace, limit.name);
    const now = performance.now();
    const cached = this.pending(namespace, limit, lifetimeMaxMs);
    if (cached !== undefined) {
      return cached;
    }
    const generation = this.#generation;
    const result = await send();
    if (!result.allowed || this.#denials.get(key)?.limit.periodMs === limit.periodMs) {
      this.#denials.delete(key);
    }
    if (!result.allowed && generation === this.#generation) {
      // The lifetime starts with the request, so that a slow response cannot prolong the denial.
      this.#denials.set(key, { limit, result, receivedAt: performance.now(), requestedAt: now });
      this.#evict(now);
    }
    return result;
  }

  /** Returns a denial that applies to the limit, and whose retry time has not come. */
  pending(namespace: string, limit: RateLimit, ageMaxMs = Number.POSITIVE_INFINITY): RateLimitResult | undefined {
    const [now, denial] = [performance.now(), this.#denials.get(keyOf(namespace, limit.name))];
    const applies = denial && now < denial.requestedAt + Math.min(denial.result.retryAfterMs, ageMaxMs) && covers(denial.limit, limit);
    return applies ? resultAt(now, denial, limit.cost) : undefined;
  }

  /** Drops the denial of a bucket that may have gained tokens. */
  forget(namespace: string, name: string): void {
    this.#generation++;
    this.#denials.delete(keyOf(namespace, name));
  }

  #evict(now: number): void {
    for (const [key, { requestedAt, result }] of this.#denials) {
      if (this.#denials.size <= this.#capacity && now < requestedAt + result.retryAfterMs) {
        return;
      }
      this.#denials.delete(key);
    }
  }
}

function keyOf(namespace: string, name: string): string {
  return `${namespace || "default"}\0${name}`;
}

function covers(denied: RateLimit, { rate, periodMs, burst, cost }: RateLimit): boolean {
  return rate === denied.rate && periodMs === denied.periodMs && burst === denied.burst && cost >= denied.cost;
}

function resultAt(now: number, { limit, result, receivedAt }: Denial, cost: number): RateLimitResult {
  const ageMs = now - receivedAt;
  const extraMs = ((cost - limit.cost) * limit.periodMs) / limit.rate;
  const resetAfterMs = result.resetAfterMs - ageMs;
  return { ...result, retryAfterMs: Math.min(result.retryAfterMs + extraMs - ageMs, resetAfterMs), resetAfterMs };
}
