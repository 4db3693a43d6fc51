import { either } from "./ending.js";
import { type FlotillaError, fromCall } from "./errors.js";
import type { Health } from "./health.js";
import { backoff, pause } from "./time.js";

/** For how long something that has worked waits until a mistake is mended, such as a key that is not known any more. */
const mendMs = 5 * 60_000;
/** The longest pauses after an outage, which many notice at once, and after a refusal. */
const outageMaxMs = 1000;
const refusalMaxMs = 10_000;

/** What a failure is for something that lasts: all but a mistake pass, and a mistake may be mended. */
type Failure = "outage" | "refusal" | "mistake";

/** @internal failureOf judges a failure for all that lasts; it is undefined if no other try can succeed. */
export function failureOf({ reason, final }: FlotillaError): Failure | undefined {
  switch (reason) {
    case "UNREACHABLE":
      return final ? "mistake" : "outage";
    case "TIMEOUT":
    case "DEADLINE_EXCEEDED":
    case "CANCELED":
    case "NOT_LEADER":
    case "SHARD_MOVING":
    case "SHARD_BUSY":
    case "SHUTTING_DOWN":
    case "OUTCOME_UNKNOWN":
    case "STREAM_STALLED":
      return "outage";
    case "INTERNAL":
    case "TENANT_SUSPENDED":
    case "QUOTA_EXCEEDED":
    case "DISK_FULL":
      return final ? undefined : "refusal";
    case "UNAUTHENTICATED":
    case "PERMISSION_DENIED":
    case "TENANT_NOT_FOUND":
    case "NAMESPACE_NOT_FOUND":
      return final ? undefined : "mistake";
    default:
      return undefined;
  }
}

/**
 * Lasting is something that goes on until its program ends it, such as a watch, a registration or a consumer. No outage and no
 * refusal that may pass ends it. A mistake does at once if nothing has worked yet, as somebody is there to read of it, and after
 * some minutes otherwise.
 */
export class Lasting {
  readonly #health: Health;
  #worked: boolean;
  #failures = 0;
  #wrongSince: number | undefined;
  #refused = false;

  constructor(health: Health, worked: boolean) {
    this.#health = health;
    this.#worked = worked;
  }

  /** Whether the server has refused it since the last answer: then a question that waits for little finds out whether that is over. */
  get refused(): boolean {
    return this.#refused;
  }

  /** works says that an answer came. */
  works(): void {
    this.#refused = false;
    this.#worked = true;
    this.#failures = 0;
    this.#wrongSince = undefined;
    this.#health.works(this);
  }

  /**
   * begins says that an answer came, after which the next failure may come at once, or nothing for long. So what held it up is over,
   * but the pauses stay as long as they are.
   */
  begins(): void {
    this.#refused = false;
    this.#worked = true;
    this.#wrongSince = undefined;
    this.#health.works(this);
  }

  /** ends says that it does not go on, whatever held it up. */
  ends(): void {
    this.#health.works(this);
  }

  /**
   * outlast returns when another try is worth it, later each time, and throws a failure that none mends. What has the same `chance`,
   * from 0 to 1, and has failed as often comes back at the same time.
   */
  async outlast(failure: unknown, signal?: AbortSignal, tell?: (error: FlotillaError) => void, chance?: number): Promise<void> {
    const error = fromCall(failure);
    const kind = failureOf(error);
    const now = performance.now();
    this.#wrongSince = kind === "mistake" ? (this.#wrongSince ?? now) : undefined;
    if (kind === undefined || (this.#wrongSince !== undefined && now - this.#wrongSince >= (this.#worked ? mendMs : 0))) {
      this.ends();
      throw error;
    }
    tell?.(error);
    if (kind !== "outage") {
      this.#refused = true;
      this.#health.fails(this, error); // all attempts tell of outages
    }
    this.#failures++;
    const pauseMs = (error.retryAfter ?? 0) + backoff(this.#failures, kind === "outage" ? outageMaxMs : refusalMaxMs, chance);
    const end = either(this.#health.closed, signal);
    await pause(pauseMs, end.signal);
    end.leave();
  }

  /** persist does something again and again until it is done, no other try can succeed, or the signal ends it. */
  async persist<T>(signal: AbortSignal | undefined, attempt: () => Promise<T>): Promise<T> {
    try {
      for (;;) {
        try {
          const result = await attempt();
          this.works();
          return result;
        } catch (failure) {
          signal?.throwIfAborted();
          await this.outlast(failure, signal);
          signal?.throwIfAborted();
        }
      }
    } finally {
      this.ends();
    }
  }
}
