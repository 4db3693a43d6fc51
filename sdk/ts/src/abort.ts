/** The abort callbacks of each signal. They share one listener, because Node reports many listeners as a leak. */
const waiting = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Registers an abort callback, and returns a function that removes it. The callback never runs if the signal has
 * already aborted.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  let all = waiting.get(signal);
  if (all === undefined) {
    const callbacks = new Set<() => void>();
    signal.addEventListener("abort", () => callbacks.forEach((one) => void one()), { once: true });
    waiting.set(signal, callbacks);
    all = callbacks;
  }
  all.add(callback);
  return () => all.delete(callback);
}

/** A signal that aborts with its source signals. Call `leave` to detach it from them. */
export interface CombinedSignal {
  readonly signal: AbortSignal;
  leave(): void;
}

/**
 * Returns a signal that aborts when any of the given signals does. Call `leave` when done, because the sources may
 * live as long as the process. `AbortSignal.any` cannot be detached, and leaks memory in Node.
 */
export function anySignal(...signals: readonly [AbortSignal, ...(AbortSignal | undefined)[]]): CombinedSignal {
  const all = signals.filter((signal) => signal !== undefined);
  if (all.length === 1) {
    return { signal: signals[0], leave: () => {} };
  }
  const controller = new AbortController();
  const leaves = all.map((signal) => onAbort(signal, () => controller.abort(signal.reason)));
  const ended = all.find(({ aborted }) => aborted);
  if (ended) {
    controller.abort(ended.reason);
  }
  return {
    signal: controller.signal,
    leave: () => {
      for (const leave of leaves) {
        leave();
      }
    },
  };
}
