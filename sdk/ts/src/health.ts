import type { FlotillaError } from "./errors.js";
import { background, equalJitter, exponential } from "./time.js";

/** The connection state of a client. */
export interface ClientState {
  /**
   * False if, for at least a second, the servers have been unreachable or have rejected the client, for example
   * because its tenant is suspended. It is also false while the server rejects a background operation, such as a
   * consumer or a registration. A client that has not made a call yet counts as connected.
   */
  readonly connected: boolean;
  /** When this state began. */
  readonly since: Date;
  /** Why the client is disconnected, or `undefined` while it is connected. */
  readonly error: FlotillaError | undefined;
}

/** How long a problem must last before it is reported. This hides restarts and leader changes. */
const reportAfterMs = 1000;
/** The bounds of the delay between connectivity probes. */
const probeMinMs = 100;
const probeMaxMs = 5000;

type Probe = () => Promise<FlotillaError | undefined>;

/** An ongoing failure. */
interface Problem {
  readonly since: number;
  error: FlotillaError;
}

/**
 * What can fail, besides long-running operations. Probes test the connection, but only real calls reach the shard's
 * leader.
 */
type Part = "connection" | "leader";

/** Returns the part that an error implicates, or undefined if the server handled the request normally. */
function partOf({ reason }: FlotillaError): Part | undefined {
  switch (reason) {
    case "NOT_LEADER":
    case "OUTCOME_UNKNOWN":
      return "leader";
    case "UNREACHABLE":
    case "TIMEOUT":
    case "SHUTTING_DOWN":
    case "TENANT_SUSPENDED":
    case "ADDRESS_NOT_ALLOWED":
    case "TENANT_NOT_FOUND":
    case "UNAUTHENTICATED":
      return "connection";
    default:
      return undefined;
  }
}

/** Derives the client's state from the result of each attempt, and from the errors that block long-running operations. */
export class Health {
  readonly #onChange: ((state: ClientState) => void) | undefined;
  /** Sends an empty request and returns its error, if any. Without it, nothing runs in the background. */
  readonly #probe: Probe | undefined;
  readonly #closed: AbortSignal;
  readonly #problems = new Map<unknown, Problem>();
  #state: ClientState = { connected: true, since: new Date(), error: undefined };
  readonly #onQuotaWait: (error: FlotillaError) => void;
  #nextQuotaReport = 0;
  /** The latest quota error that a call has waited on. */
  lastQuotaWait: { readonly at: number; readonly error: FlotillaError } | undefined;
  #watched = false;
  #wake = () => {};

  constructor(closed: AbortSignal, probe: Probe | undefined, onChange?: (state: ClientState) => void, onQuotaWait = logQuotaWait) {
    this.#onQuotaWait = onQuotaWait;
    this.#closed = closed;
    this.#probe = probe;
    this.#onChange = onChange;
  }

  /** Aborts when the client is closed. */
  get closed(): AbortSignal {
    return this.#closed;
  }

  get state(): ClientState {
    this.#evaluateIfPassive();
    return this.#state;
  }

  /** Reports a wait on a quota, which would otherwise look like a slow server. Call it before each retry. */
  waiting(error: FlotillaError): void {
    if (error.reason === "QUOTA_EXCEEDED") {
      this.lastQuotaWait = { at: performance.now(), error };
    }
    if (error.reason === "QUOTA_EXCEEDED" && performance.now() >= this.#nextQuotaReport) {
      this.#nextQuotaReport = performance.now() + quotaReportEveryMs;
      queueMicrotask(() => this.#onQuotaWait(error)); // an exception must not fail the call
    }
  }

  /** Whether a rate limit has rejected a call within the last second. */
  get throttled(): boolean {
    const last = this.lastQuotaWait;
    return last !== undefined && performance.now() - last.at < 1000 && /_per_second$/.test(last.error.metadata["limit"] ?? "");
  }

  /** Records the result of an attempt. */
  attempted(error?: FlotillaError): void {
    const part = error && partOf(error);
    if (error !== undefined && part !== undefined) {
      this.failed(part, error);
    } else if (error?.reason !== "CLOSED") {
      this.succeeded("connection");
      this.succeeded("leader");
    }
    this.#evaluateIfPassive();
  }

  failed(of: unknown, error: FlotillaError): void {
    const known = this.#problems.get(of);
    if (known !== undefined) {
      known.error = error;
      return;
    }
    this.#problems.set(of, { since: Date.now(), error });
    if (!this.#watched && this.#probe) {
      this.#watched = true;
      void this.#watch(this.#probe);
    }
  }

  succeeded(of: unknown): void {
    if (this.#problems.size > 0 && this.#problems.delete(of)) {
      this.#wake();
    }
  }

  #evaluateIfPassive(): void {
    if (this.#probe === undefined) {
      this.#evaluate();
    }
  }

  /** Probes the server and reports state changes until all problems are resolved. */
  async #watch(probe: Probe): Promise<void> {
    let probes = 0;
    let probeAt = Date.now() + probeMinMs;
    // Probe just before the problem would be reported, so that the backoff does not make a short outage look long.
    const beforeReport = Date.now() + reportAfterMs - probeMinMs * (1 + Math.random());
    for (let wait = this.#evaluate(); wait !== undefined && !this.#closed.aborted; wait = this.#evaluate()) {
      await this.#sleep(Math.min(wait, probeAt - Date.now()));
      if (Date.now() >= probeAt) {
        if (this.#problems.has("connection")) {
          this.attempted(await probe());
        }
        probeAt = Date.now() + equalJitter(exponential(probeMinMs, probeMaxMs, ++probes));
        if (Date.now() < beforeReport) {
          probeAt = Math.min(probeAt, beforeReport);
        }
      }
    }
    this.#watched = false;
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = background(resolve, Math.max(0, ms));
      this.#wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  /** Updates the state. Returns the delay until it may change, or undefined if there are no problems. */
  #evaluate(): number | undefined {
    const now = Date.now();
    const [oldest] = [...this.#problems.values()].sort((a, b) => a.since - b.since);
    if (oldest === undefined) {
      if (!this.#state.connected) {
        this.#change({ connected: true, since: new Date(now), error: undefined });
      }
      return undefined;
    }
    const left = oldest.since + reportAfterMs - now;
    if (left > 0) {
      return left;
    }
    const state = { connected: false, since: new Date(oldest.since), error: oldest.error };
    if (this.#state.connected) {
      this.#change(state);
    } else {
      this.#state = state;
    }
    return reportAfterMs;
  }

  #change(state: ClientState): void {
    this.#state = state;
    Promise.resolve(state)
      .then(this.#onChange)
      .catch(() => {}); // a failing listener does not affect the state
  }
}

const quotaReportEveryMs = 60_000;

function logQuotaWait(error: FlotillaError): void {
  console.warn("flotilla: waiting on a quota:", error.message);
}
