const msNs = 1_000_000n;

/** Limits how often a rate-limited queue wakes its receivers. At high rates, each wake-up releases several messages. */
const wakesPerSecond = 20n;

/**
 * A Pace is a token bucket that limits deliveries per second, with a burst of one second's deliveries. The only stored state is the time,
 * in nanoseconds, at which the bucket is full again.
 */
export class Pace {
  readonly #everyNs: bigint;
  readonly #atOnce: bigint;

  constructor(perSecond: number) {
    this.#everyNs = BigInt(Math.ceil(1e9 / perSecond));
    this.#atOnce = BigInt(Math.max(1, Math.floor(perSecond)));
  }

  /** left returns the number of deliveries allowed now. */
  left(restedNs: bigint, nowMs: number): number {
    const all = this.#everyNs * this.#atOnce;
    const missing = restedNs - nsOf(nowMs);
    return missing > all ? 0 : Number((all - (missing < 0n ? 0n : missing)) / this.#everyNs);
  }

  /** take counts deliveries, and returns the new time at which the bucket is full. */
  take(restedNs: bigint, deliveries: number, nowMs: number): bigint {
    const now = nsOf(nowMs);
    const rested = (restedNs > now ? restedNs : now) + BigInt(deliveries) * this.#everyNs;
    const latest = now + this.#everyNs * this.#atOnce;
    return rested < latest ? rested : latest;
  }

  /** againMs returns the time at which an empty bucket allows deliveries again. */
  againMs(restedNs: bigint): number {
    const some = this.#atOnce > wakesPerSecond ? this.#atOnce / wakesPerSecond : 1n;
    return Number((restedNs - (this.#atOnce - some) * this.#everyNs + msNs - 1n) / msNs);
  }
}

function nsOf(ms: number): bigint {
  return BigInt(Math.floor(ms)) * msNs;
}
