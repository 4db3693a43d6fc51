import type { FlotillaError } from "./errors.js";
import { background } from "./time.js";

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
const toldAfterMs = 1000;
/** The bounds of the delay between connectivity probes. */
const probeMinMs = 100;
const probeMaxMs = 5000;

/** An ongoing failure. */
interface Trouble {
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
    case "TENANT_NOT_FOUND":
    case "UNAUTHENTICATED":
      return "connection";
    default:
      return undefined;
  }
}

/** Derives the client's state from the result of each attempt, and from the errors that block long-running operations. */
export class Health {
  readonly #tell: ((state: ClientState) => void) | undefined;
  /** Sends an empty request and returns its error, if any. */
  readonly #probe: () => Promise<FlotillaError | undefined>;
  readonly #closed: AbortSignal;
  readonly #troubles = new Map<unknown, Trouble>();
  #state: ClientState = { connected: true, since: new Date(), error: undefined };
  #watched = false;
  #wake = () => {};

  constructor(closed: AbortSignal, probe: () => Promise<FlotillaError | undefined>, tell?: (state: ClientState) => void) {
    this.#closed = closed;
    this.#probe = probe;
    this.#tell = tell;
  }

  /** Aborts when the client is closed. */
  get closed(): AbortSignal {
    return this.#closed;
  }

  get state(): ClientState {
    return this.#state;
  }

  /** Records the result of an attempt. */
  attempted(error?: FlotillaError): void {
    const part = error && partOf(error);
    if (error !== undefined && part !== undefined) {
      this.fails(part, error);
    } else if (error?.reason !== "CLOSED") {
      this.works("connection");
      this.works("leader");
    }
  }

  fails(of: unknown, error: FlotillaError): void {
    const known = this.#troubles.get(of);
    if (known !== undefined) {
      known.error = error;
      return;
    }
    this.#troubles.set(of, { since: Date.now(), error });
    if (!this.#watched) {
      this.#watched = true;
      void this.#watch();
    }
  }

  works(of: unknown): void {
    if (this.#troubles.size > 0 && this.#troubles.delete(of)) {
      this.#wake();
    }
  }

  /** Probes the server and reports state changes until all problems are resolved. */
  async #watch(): Promise<void> {
    let probeMs = probeMinMs;
    let probeAt = Date.now() + probeMs;
    // Probe just before the problem would be reported, so that the backoff does not make a short outage look long.
    const beforeReport = Date.now() + toldAfterMs - probeMinMs * (1 + Math.random());
    for (let wait = this.#judge(); wait !== undefined && !this.#closed.aborted; wait = this.#judge()) {
      await this.#rest(Math.min(wait, probeAt - Date.now()));
      if (Date.now() >= probeAt) {
        if (this.#troubles.has("connection")) {
          this.attempted(await this.#probe());
        }
        probeMs = Math.min(2 * probeMs, probeMaxMs);
        probeAt = Date.now() + probeMs * (0.5 + Math.random() / 2);
        if (Date.now() < beforeReport) {
          probeAt = Math.min(probeAt, beforeReport);
        }
      }
    }
    this.#watched = false;
  }

  #rest(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = background(resolve, Math.max(0, ms));
      this.#wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  /** Updates the state. Returns the delay until it may change, or undefined if there are no problems. */
  #judge(): number | undefined {
    const now = Date.now();
    const [oldest] = [...this.#troubles.values()].sort((a, b) => a.since - b.since);
    if (oldest === undefined) {
      if (!this.#state.connected) {
        this.#change({ connected: true, since: new Date(now), error: undefined });
      }
      return undefined;
    }
    const left = oldest.since + toldAfterMs - now;
    if (left > 0) {
      return left;
    }
    const state = { connected: false, since: new Date(oldest.since), error: oldest.error };
    if (this.#state.connected) {
      this.#change(state);
    } else {
      this.#state = state;
    }
    return toldAfterMs;
  }

  #change(state: ClientState): void {
    this.#state = state;
    Promise.resolve(state)
      .then(this.#tell)
      .catch(() => {}); // a failing listener does not affect the state
  }
}
