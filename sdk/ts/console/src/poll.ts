// Pages poll for the data that they show, and only while visible. Unlike a watch, polling costs the same however busy the tenant is,
// requires only read permission, and does not occupy one of the browser's six connections per host.
import { computed, effect, signal } from "@preact/signals";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { UnavailableError } from "#sdk/errors.js";
import { ended, proxyError } from "./session.js";

export interface Polled<T> {
  /** The last response, which is kept during an outage. */
  readonly value?: T | undefined;
  /** The error, if the server rejected the last request. An outage does not set it. */
  readonly error?: Error | undefined;
}

export interface PollOptions<T> {
  /** The poll interval. `Infinity` stops after the first response. Default: one second. */
  readonly everyMs?: number | ((value: T) => number);
  /** Keeps the previous response until the new inputs have loaded, so that a list does not flicker while the user types. */
  readonly keep?: boolean;
  /** How long a response may take before it counts as an outage. */
  readonly lateMs?: number;
}

/** pauseFor returns a poll interval that grows with the response size: five seconds per megabyte. */
export function pauseFor(bytes: number, leastMs = 1000): number {
  return Math.min(60_000, Math.max(leastMs, bytes / 200));
}

/** How long to wait for a response before reporting an outage. */
const defaultLateMs = 2500;
/** The delay after a rejected request. */
const refusedMs = 3000;

/** The start time of each overdue request. */
const late = signal<ReadonlyMap<unknown, number>>(new Map());

/** When the cluster stopped responding, in Unix milliseconds. */
export const outage = computed(() => (late.value.size === 0 ? undefined : Math.min(...late.value.values())));

function setLate(poll: unknown, since: number | undefined): void {
  if (late.peek().has(poll) !== (since !== undefined)) {
    const others = [...late.peek()].filter(([other]) => other !== poll);
    late.value = new Map(since === undefined ? others : [...others, [poll, since]]);
  }
}

const wakes = new EventTarget();
let refreshes = 0;

/** refresh runs all active polls immediately, for example after a change. */
export function refresh(): void {
  refreshes++;
  wakes.dispatchEvent(new Event("wake"));
}
document.addEventListener("visibilitychange", refresh);
effect(() => (ended.value ? undefined : refresh()));

function pause(ms: number, end: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      wakes.removeEventListener("wake", done);
      end.removeEventListener("abort", done);
      resolve();
    };
    const timer = Number.isFinite(ms) ? setTimeout(done, ms) : undefined;
    wakes.addEventListener("wake", done);
    end.addEventListener("abort", done);
  });
}

type Load<T> = (signal: AbortSignal, last: T | undefined, responded: () => void) => Promise<T>;

async function poll<T>(
  load: Load<T>,
  everyMs: (value: T) => number,
  tell: (polled: Polled<T>) => void,
  end: AbortSignal,
  lateMs: number,
): Promise<void> {
  let last: Polled<T> = {};
  while (!end.aborted) {
    if (document.hidden || ended.peek()) {
      setLate(end, undefined);
      await pause(Number.POSITIVE_INFINITY, end);
      continue;
    }
    const asked = refreshes;
    let since = Date.now();
    const checkLate = () => {
      const leftMs = since + lateMs - Date.now();
      if (leftMs > 0) {
        timer = setTimeout(checkLate, leftMs);
      } else {
        setLate(end, since);
      }
    };
    let timer = setTimeout(checkLate, lateMs);
    let next = last;
    let pauseMs = refusedMs;
    try {
      const value = await load(end, last.value, () => {
        since = Date.now();
      });
      next = value === last.value && last.error === undefined ? last : { value };
      pauseMs = everyMs(value);
      setLate(end, undefined);
    } catch (failure) {
      const error = (failure instanceof UnavailableError && proxyError(failure)) || failure;
      setLate(end, error instanceof UnavailableError ? since : undefined);
      if (error instanceof UnavailableError) {
        pauseMs = 500;
      } else if (!ended.peek()) {
        next = { value: last.value, error: error instanceof Error ? error : new Error(String(error)) };
      }
    }
    clearTimeout(timer);
    if (next !== last && !end.aborted) {
      tell(next);
    }
    last = next;
    if (asked === refreshes && !end.aborted) {
      await pause(pauseMs, end);
    }
  }
  setLate(end, undefined);
}

/**
 * usePoll calls `load` periodically, and restarts when an input changes. `load` receives its previous result for the same inputs, so it can
 * fetch only changes, extend a history, or return that result to signal that nothing has changed. If it sends several requests
 * in a row, it calls `responded` after each, so that their total time does not count as an outage.
 */
export function usePoll<T>(
  load: Load<T>,
  inputs: readonly unknown[],
  { everyMs = 1000, keep = false, lateMs = defaultLateMs }: PollOptions<T> = {},
): Polled<T> {
  const [answer, setAnswer] = useState<{ polled: Polled<T>; inputs: readonly unknown[] }>();
  const newest = useRef(load);
  newest.current = load;
  // An ordinary effect would delay the first request until the browser has painted the placeholder.
  useLayoutEffect(() => {
    const end = new AbortController();
    const every = typeof everyMs === "number" ? () => everyMs : everyMs;
    void poll(
      (...args) => newest.current(...args),
      every,
      (polled) => setAnswer({ polled, inputs }),
      end.signal,
      lateMs,
    );
    return () => end.abort();
  }, inputs);
  return answer !== undefined && (keep || answer.inputs.every((input, i) => Object.is(input, inputs[i]))) ? answer.polled : {};
}
