import { FlotillaError } from "./errors.js";
import type { Message } from "./message.js";
import { after } from "./time.js";

/** How long a handler has to return after its time limit. A shorter time limit replaces it. */
const stuckMs = 10_000;

/** @internal The time limit of a running handler. */
export class TimeLimit {
  /** Set once the limit has been exceeded. */
  error: FlotillaError | undefined;
  readonly #message: Message;
  readonly #limitMs: number;
  readonly #requestedAt: number;
  readonly #abort: (reason: FlotillaError) => void;
  readonly #report: (error: FlotillaError) => void;
  /** Undefined once the handler has returned. */
  #timer: ReturnType<typeof setTimeout> | undefined;

  /** `requestedAt` is when the receive was sent. */
  constructor(message: Message, requestedAt: number, abort: (reason: FlotillaError) => void, report: (error: FlotillaError) => void) {
    this.#message = message;
    this.#limitMs = message.attemptTimeoutMs ?? 0;
    this.#requestedAt = requestedAt;
    this.#abort = abort;
    this.#report = report;
    this.#timer = after(() => this.#expire(), message.arrivedAt + this.#limitMs - performance.now());
  }

  /** Aborts the handler if the limit explains a stale receipt. The server's timer starts before that of the consumer. */
  explainStale(): void {
    if (performance.now() - this.#requestedAt >= this.#limitMs) {
      this.#expire();
    }
  }

  /** Call this when the handler has returned. */
  stop(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  #expire(): void {
    if (this.#timer === undefined || this.error !== undefined || this.#message.settled) {
      return;
    }
    clearTimeout(this.#timer);
    const text = "the handler keeps running after its time limit, and still occupies a concurrency slot";
    this.#timer = after(() => this.#report(FlotillaError.of(text, { reason: "HANDLER_STUCK" })), Math.min(this.#limitMs, stuckMs));
    this.error = FlotillaError.of(`the attempt exceeded the queue's time limit of ${this.#limitMs / 1000} s`, {
      reason: "ATTEMPT_TIMED_OUT",
    });
    this.#abort(this.error);
  }
}
