/** How long a prefetched message may wait for a handler before it is returned. */
export const holdMs = 100;
/** The shortest visibility timeout that leaves enough time after `holdMs`. */
export const prefetchVisibilityMinMs = 10 * holdMs;
const prefetchedMax = 100;
/** The number of handlers that must finish before prefetching starts, or starts again. */
const prefetchAfter = 16;
/** Roughly the number of samples in a moving average. */
const samples = 8;

/** @internal Compares the average duration of a handler with that of a receive. */
export class HandlerPace {
  #roundTripMs = 0;
  #handlerMs = 0;
  #handled = 0;

  received(ms: number): void {
    this.#roundTripMs ||= ms;
    this.#roundTripMs += (Math.min(ms, 1000) - this.#roundTripMs) / samples;
  }

  finished(ms: number): void {
    this.#handlerMs += (ms - this.#handlerMs) / Math.min(++this.#handled, samples);
  }

  /** Stops prefetching until enough handlers have finished again. */
  reset(): void {
    this.#handled = 0;
  }

  /** Returns how many messages to prefetch: one round trip of work, if handlers finish faster than that. */
  ahead(concurrency: number): number {
    const ms = Math.min(this.#roundTripMs, holdMs / 2);
    if (this.#handled < prefetchAfter || this.#handlerMs >= ms) {
      return 0;
    }
    return Math.min(Math.floor((concurrency * ms) / this.#handlerMs), prefetchedMax);
  }
}
