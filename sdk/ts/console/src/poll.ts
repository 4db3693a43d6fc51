// Pages poll for the data that they show, and only while visible. Unlike a watch, polling costs the same however busy the tenant is,
// requires only read permission, and does not occupy one of the browser's six connections per host.
// A poll whose data is out of date registers in `stale`, so pages need no code of their own to say so.
import { create, type DescMessage, type DescMethodUnary, type MessageInitShape, type MessageShape, toJsonString } from "@bufbuild/protobuf";
import { computed, effect, signal } from "@preact/signals";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { FlotillaError, UnavailableError } from "#sdk/errors.js";
import { namespace } from "./access.js";
import { api, audience, ended, proxyError } from "./session.js";

export interface Polled<T> {
  /** The last response, which is kept after a failure, unless its subject no longer exists. */
  readonly value?: T | undefined;
  /** The error, if the server rejected the last request. An outage does not set it. */
  readonly error?: Error | undefined;
}

export interface PollOptions<T> {
  /** The poll interval, or `never`. Default: one second. */
  readonly everyMs?: number | ((value: T) => number);
  /** Keeps the previous response until the new inputs have loaded, so that a list does not flicker while the user types. */
  readonly keep?: boolean;
  /** How long a response may take before it counts as an outage. */
  readonly lateMs?: number;
  /** Continues after the session has ended, because `load` works without a credential. */
  readonly anonymous?: boolean;
}

/** The interval of a poll that runs again only after a `refresh`. */
export const never = Number.POSITIVE_INFINITY;

/** pauseFor returns a poll interval that grows with the response size: five seconds per megabyte. */
export function pauseFor(bytes: number, leastMs = 1000): number {
  return Math.min(60_000, Math.max(leastMs, bytes / 200));
}

/** How long to wait for a response before reporting an outage. */
const defaultLateMs = 2500;
/** The delay after a rejected request. */
const refusedMs = 3000;

interface Staleness {
  /** In Unix milliseconds. */
  readonly since: number;
  /** Why the server rejects the poll. It is undefined for an outage. */
  readonly reason?: string;
}

const stalePolls = signal<ReadonlyMap<unknown, Staleness>>(new Map());

/** Set while any data on the page may be out of date. An outage takes precedence over a rejection. */
export const stale = computed((): Staleness | undefined => {
  const all = [...stalePolls.value.values()].sort((a, b) => a.since - b.since);
  return all.find(({ reason }) => reason === undefined) ?? all[0];
});

function setStale(poll: unknown, next: Staleness | undefined): void {
  const before = stalePolls.peek().get(poll);
  if (!before !== !next || before?.reason !== next?.reason) {
    const others = [...stalePolls.peek()].filter(([other]) => other !== poll);
    stalePolls.value = new Map(next === undefined ? others : [...others, [poll, next]]);
  }
}

/** absentOn returns a `catch` handler that turns errors with the given reasons into null. */
export function absentOn(...reasons: FlotillaError["reason"][]): (error: unknown) => null {
  return (error) => {
    if (error instanceof FlotillaError && reasons.includes(error.reason)) {
      return null;
    }
    throw error;
  };
}

const wakes = new EventTarget();
/** Counts the calls of `refresh`. A poll that caches its response must read again when this changes. */
export let refreshes = 0;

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

async function poll<T>(load: Load<T>, tell: (polled: Polled<T>) => void, end: AbortSignal, options: PollOptions<T>): Promise<void> {
  const { everyMs = 1000, lateMs = defaultLateMs, anonymous = false } = options;
  let last: Polled<T> = {};
  let loadedAt = Date.now();
  while (!end.aborted) {
    if (document.hidden || (ended.peek() && !anonymous)) {
      setStale(end, undefined);
      await pause(never, end);
      continue;
    }
    const asked = refreshes;
    let since = Date.now();
    const checkLate = () => {
      const leftMs = since + lateMs - Date.now();
      if (leftMs > 0) {
        timer = setTimeout(checkLate, leftMs);
      } else {
        setStale(end, { since });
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
      pauseMs = typeof everyMs === "number" ? everyMs : everyMs(value);
      loadedAt = Date.now();
      setStale(end, undefined);
    } catch (failure) {
      const cause = (failure instanceof UnavailableError && proxyError(failure)) || failure;
      const error = cause instanceof Error ? cause : new Error(String(cause));
      if (error instanceof UnavailableError) {
        pauseMs = 500;
        setStale(end, { since });
      } else if (!ended.peek() && !end.aborted) {
        const gone = error instanceof FlotillaError && error.reason.endsWith("_NOT_FOUND");
        next = { value: gone ? undefined : last.value, error };
        setStale(end, next.value === undefined ? undefined : { since: loadedAt, reason: error.message });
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
  setStale(end, undefined);
}

/**
 * usePoll calls `load` periodically, and restarts when an input changes. `load` receives its previous result for the same inputs, so it can
 * fetch only changes, extend a history, or return that result to signal that nothing has changed. If it sends several requests
 * in a row, it calls `responded` after each, so that their total time does not count as an outage.
 */
export function usePoll<T>(load: Load<T>, inputs: readonly unknown[], options: PollOptions<T> = {}): Polled<T> {
  const [answer, setAnswer] = useState<{ polled: Polled<T>; inputs: readonly unknown[] }>();
  const newest = useRef(load);
  newest.current = load;
  // An ordinary effect would delay the first request until the browser has painted the placeholder.
  useLayoutEffect(() => {
    const end = new AbortController();
    const tell = (polled: Polled<T>) => setAnswer({ polled, inputs });
    void poll((...args) => newest.current(...args), tell, end.signal, options);
    return () => end.abort();
  }, inputs);
  return answer !== undefined && (options.keep || answer.inputs.every((input, i) => Object.is(input, inputs[i]))) ? answer.polled : {};
}

/** read makes one call of a poll. A tenant's call is for the current namespace. */
export function read<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  signal: AbortSignal,
) {
  return api.unary(method, audience === "tenants" ? { namespace: namespace.value, ...request } : request, { signal });
}

/** useRead polls a single call. It restarts when the request changes, so no input can be forgotten. */
export function useRead<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  options?: PollOptions<MessageShape<O>>,
): Polled<MessageShape<O>> {
  return usePoll((signal) => read(method, request, signal), [toJsonString(method.input, create(method.input, request))], options);
}
