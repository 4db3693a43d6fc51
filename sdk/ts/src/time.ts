import { create } from "@bufbuild/protobuf";
import { type Duration, DurationSchema } from "@bufbuild/protobuf/wkt";
import { onAbort } from "./abort.js";
import { invalid } from "./errors.js";

export function durationOf(ms: number): Duration {
  if (!Number.isFinite(ms)) {
    throw invalid(`invalid duration ${ms}: expected a finite number of milliseconds`);
  }
  const whole = Math.floor(ms / 1000);
  return create(DurationSchema, { seconds: BigInt(whole), nanos: Math.round((ms - whole * 1000) * 1e6) });
}

export function msOf(duration: Duration | undefined): number {
  return duration === undefined ? 0 : Number(duration.seconds) * 1000 + duration.nanos / 1e6;
}

/** Starts a timer with any delay, including `Infinity`. `setTimeout` fires immediately if the delay is too large. */
export function after(run: () => void, ms: number): ReturnType<typeof setTimeout> {
  return setTimeout(run, Math.min(ms, 2 ** 31 - 1));
}

/** Starts a timer that does not keep the process alive. */
export function background(run: () => void, ms: number): ReturnType<typeof setTimeout> {
  const timer = after(run, ms);
  if (typeof timer === "object" && "unref" in timer) {
    timer.unref(); // in browsers, timers are numbers
  }
  return timer;
}

/** Returns the delay that follows `n` earlier delays, which double from `firstMs` up to `maxMs`. */
export function exponential(firstMs: number, maxMs: number, n: number): number {
  return Math.min(firstMs * 2 ** n, maxMs);
}

/** Returns a random delay between half of `ms` and `ms`. */
export function equalJitter(ms: number): number {
  return ms * (0.5 + Math.random() / 2);
}

/** Returns an exponential backoff delay with full jitter, which spreads out simultaneous retries. */
export function backoff(failures: number, maxMs = 1000, jitter = Math.random()): number {
  return jitter * exponential(10, maxMs, failures - 1);
}

/** Returns the default delay before a failed handler is retried, with jitter. */
export function handlerBackoffMs(failures: number): number {
  return equalJitter(exponential(1000, 300_000, failures - 1));
}

/** Sleeps until the delay has passed or the signal aborts. `begin` starts the timer. */
export function pause(ms: number, signal?: AbortSignal, begin = after): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      leave?.();
      resolve();
    };
    const timer = begin(end, ms);
    const leave = signal && onAbort(signal, end);
    if (signal?.aborted) {
      end();
    }
  });
}
