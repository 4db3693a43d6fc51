import { anySignal } from "./abort.js";
import { type FlotillaError, fromCall, moved } from "./errors.js";
import type { Health } from "./health.js";
import { backoff, pause } from "./time.js";

/** How long a previously working operation waits for a misconfiguration, such as a revoked API key, to be fixed. */
const misconfigurationGraceMs = 5 * 60_000;
/** The maximum backoff after an outage, which affects many clients at once, and after a rejection. */
const outageMaxMs = 1000;
const rejectionMaxMs = 10_000;

/** The kinds of retryable failure. Outages and rejections are temporary, while a misconfiguration has to be fixed. */
type Failure = "outage" | "rejection" | "misconfiguration";

/** @internal Classifies an error for long-running operations. Returns undefined if retrying cannot succeed. */
export function classifyFailure({ reason, final }: FlotillaError): Failure | undefined {
  switch (reason) {
    case "UNREACHABLE":
      return final ? "misconfiguration" : "outage";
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
      return final ? undefined : "rejection";
    case "UNAUTHENTICATED":
    case "PERMISSION_DENIED":
    case "ADDRESS_NOT_ALLOWED":
    case "TENANT_NOT_FOUND":
    case "NAMESPACE_NOT_FOUND":
      return final ? undefined : "misconfiguration";
    default:
      return undefined;
  }
}

/**
 * The retry state of a long-running operation, such as a watch, registration or consumer. Outages and temporary
 * rejections never stop it. A misconfiguration stops it after a few minutes, or immediately if it has never worked,
 * so that the error is noticed at startup.
 */
export class RetryLoop {
  readonly #health: Health;
  #worked: boolean;
  #failures = 0;
  #misconfiguredSince: number | undefined;
  #rejected = false;

  constructor(health: Health, worked: boolean) {
    this.#health = health;
    this.#worked = worked;
  }

  /**
   * Whether the server has rejected the operation since its last success. If so, poll without waiting to detect
   * recovery quickly.
   */
  get rejected(): boolean {
    return this.#rejected;
  }

  /** Records a success, and resets the backoff. */
  succeeded(): void {
    this.#rejected = false;
    this.#worked = true;
    this.#failures = 0;
    this.#misconfiguredSince = undefined;
    this.#health.succeeded(this);
  }

  /**
   * Records that a stream has started. This clears the error but keeps the backoff, because the stream may fail
   * again immediately or stay silent for a long time.
   */
  started(): void {
    this.#rejected = false;
    this.#worked = true;
    this.#misconfiguredSince = undefined;
    this.#health.succeeded(this);
  }

  /** Records that the operation has stopped, so that it no longer affects the client's state. */
  stop(): void {
    this.#health.succeeded(this);
  }

  /**
   * Waits before the next attempt, with exponential backoff, or throws if the error is permanent. Operations with
   * the same `jitter` (0 to 1) and the same number of failures retry at the same time.
   */
  async backOff(failure: unknown, signal?: AbortSignal, onRetry?: (error: FlotillaError) => void, jitter?: number): Promise<void> {
    const error = fromCall(failure);
    if (error === moved) {
      return;
    }
    const kind = classifyFailure(error);
    const now = performance.now();
    this.#misconfiguredSince = kind === "misconfiguration" ? (this.#misconfiguredSince ?? now) : undefined;
    if (
      kind === undefined ||
      (this.#misconfiguredSince !== undefined && now - this.#misconfiguredSince >= (this.#worked ? misconfigurationGraceMs : 0))
    ) {
      this.stop();
      throw error;
    }
    onRetry?.(error);
    this.#health.waiting(error);
    if (kind !== "outage") {
      this.#rejected = true;
      this.#health.failed(this, error); // each attempt already reports outages
    }
    this.#failures++;
    const pauseMs = (error.retryAfter ?? 0) + backoff(this.#failures, kind === "outage" ? outageMaxMs : rejectionMaxMs, jitter);
    const end = anySignal(this.#health.closed, signal);
    await pause(pauseMs, end.signal);
    end.leave();
  }

  /** Retries until the attempt succeeds, fails permanently, or the signal aborts. */
  async retry<T>(signal: AbortSignal | undefined, attempt: () => Promise<T>): Promise<T> {
    try {
      for (;;) {
        try {
          const result = await attempt();
          this.succeeded();
          return result;
        } catch (failure) {
          signal?.throwIfAborted();
          await this.backOff(failure, signal);
          signal?.throwIfAborted();
        }
      }
    } finally {
      this.stop();
    }
  }
}
