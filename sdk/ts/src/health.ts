import type { FlotillaError } from "./errors.js";
import { background } from "./time.js";

/** Whether a client can do its work. */
export interface ClientState {
  /**
   * It is false while the client is interrupted: for a second or longer no server could be reached, or none lets the client do its
   * work, as while its tenant is suspended. It is also false while something that the program has begun, such as a consumer or a
   * registration, cannot go on because the server refuses it. A client that has not called yet counts as connected.
   */
  readonly connected: boolean;
  /** Since when that is so. */
  readonly since: Date;
  /** Why the client is interrupted; `undefined` while it is connected. */
  readonly error: FlotillaError | undefined;
}

/** How long trouble lasts before it is told: servers start again, and leaders change. */
const toldAfterMs = 1000;
/** The pauses after which a server is asked whether it can be reached again. */
const probeMinMs = 100;
const probeMaxMs = 5000;

/** A Trouble is why something does not work. */
interface Trouble {
  readonly since: number;
  error: FlotillaError;
}

/** What can have trouble, besides all that lasts: the way to the server, which a probe finds out, and the shard, which only calls do. */
type Part = "connection" | "leader";

/** partOf is what has trouble if an attempt failed with an error; undefined if the server did its work. */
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

/** Health knows the troubles of a client. All its attempts report to it, and all that lasts reports the refusals that hold it up. */
export class Health {
  readonly #tell: ((state: ClientState) => void) | undefined;
  /** probe asks the server for nothing, and returns why that failed. */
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

  /** closed ends with the client. */
  get closed(): AbortSignal {
    return this.#closed;
  }

  get state(): ClientState {
    return this.#state;
  }

  /** attempted notes how an attempt at a server ended. */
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

  /** watch tells of changes until there is no trouble any more. */
  async #watch(): Promise<void> {
    let probeMs = probeMinMs;
    let probeAt = Date.now() + probeMs;
    // One probe comes just before the trouble would be reported, so that the backoff does not make a short outage look long.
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

  /** judge finds out the present state, and returns after which time it may be another one; undefined if there is no trouble. */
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
      .catch(() => {}); // the state is what it is, whoever fails to hear of it
  }
}
