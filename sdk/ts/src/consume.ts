import { anySignal, onAbort } from "./abort.js";
import type { CallOptions } from "./call.js";
import { delaysOf } from "./delay.js";
import { FlotillaError, fromCall, invalid, report } from "./errors.js";
import { HandlerSignal } from "./handler-signal.js";
import { isRejection, Merger } from "./merger.js";
import { type Ack, logHandlerFailure, type Message, type SourceQueue, sizeOfAck } from "./message.js";
import { isPermanent } from "./permanent.js";
import type { QueueInfo } from "./queue-info.js";
import { classifyFailure, type RetryLoop } from "./retry-loop.js";
import { after, handlerBackoffMs } from "./time.js";

export interface ConsumeOptions {
  /** Stops the consumer. It receives no more messages, and immediately nacks those that no handler has started. */
  readonly signal?: AbortSignal;
  /**
   * The maximum number of concurrent handlers. A handler may start before the previous message's acknowledgement
   * reaches the server. Default: 10.
   */
  readonly concurrency?: number;
  /**
   * The visibility timeout, which the consumer extends automatically. If the consumer crashes, its messages are
   * redelivered after this time. If it is disconnected, handlers continue until their messages are redelivered or
   * the queue's visibility timeout expires. Default: 30 s.
   */
  readonly visibilityMs?: number;
  /** The delay before a failed message is retried. Default: about one second, doubling up to 5 minutes. */
  readonly backoffMs?: (deliveries: number) => number;
  /**
   * How long handlers can keep running after the consumer stops, before their signals abort. If a handler uses its
   * signal, its message is then returned to the queue, which does not count as an attempt. If the server is
   * unavailable, acknowledgements are retried for another ten seconds. Default: 30 s.
   */
  readonly graceMs?: number;
  /** Called when a handler throws, or when a message cannot be acknowledged. By default, exceptions are logged with `console.error`. */
  readonly onError?: (error: unknown, message: Message) => void;
}

/** The duration of one long poll. */
const waitMs = 15_000;
const receivedMax = 100;

const visibilityMsDefault = 30_000;
/** The longest interval between extensions of a tracked message, which detect its cancellation. */
const jobHeartbeatMs = 10_000;
/** How often to refresh the queue's default visibility timeout. */
const settingsMs = 60_000;
/** After the grace period, how long an ack or nack is retried once its handler has returned. */
const settleMs = 10_000;
/** How long the server can be relied on to remember a request ID and repeat its response. */
const requestIdLifetimeMs = 9 * 60_000;

/** The part of a `Queue` that a consumer uses. */
interface ConsumedQueue extends SourceQueue {
  readonly throttled: boolean;
  get(): Promise<QueueInfo>;
  /** @internal */
  ackAll(acks: readonly Ack[], options: SettleOptions): Promise<(FlotillaError | undefined)[]>;
  receiveOnce(options: { readonly max: number; readonly visibilityMs: number }, requestId: string): Promise<Message[]>;
  ready(waitMs: number, options: CallOptions): Promise<boolean>;
  retryLoop(worked: boolean): RetryLoop;
  requestId(): string;
}

/** A message that is being handled, acknowledged or nacked. */
interface Held {
  readonly message: Message;
  readonly lose: HandlerSignal;
  /** When the message was received or last extended. */
  renewedAt: number;
}

export async function consume(
  queue: ConsumedQueue,
  closed: AbortSignal,
  handler: (message: Message, signal: AbortSignal) => unknown,
  options: ConsumeOptions,
): Promise<void> {
  const consumer = new Consumer(queue, handler, options);
  const end = anySignal(closed, options.signal);
  try {
    await consumer.receiveAll(end.signal);
  } finally {
    end.leave();
    await consumer.finish();
  }
}

class Consumer {
  readonly #queue: ConsumedQueue;
  readonly #handler: (message: Message, signal: AbortSignal) => unknown;
  readonly #options: ConsumeOptions;
  readonly #concurrency: number;
  readonly #visibilityMs: number;
  /** The queue's default visibility timeout. */
  #queueMs = visibilityMsDefault;
  #refreshedAt = Number.NEGATIVE_INFINITY;
  readonly #held = new Set<Held>();
  /** The number of running handlers. */
  #handling = 0;
  readonly #working = new Set<Promise<void>>();
  readonly #acks = new Merger();
  readonly #renewing: ReturnType<typeof setInterval>;
  /** Aborts when the grace period ends. */
  readonly #graceExpired = new AbortController();
  /** Wakes the receive loop while it waits for capacity. */
  #wake = () => {};

  constructor(queue: ConsumedQueue, handler: (message: Message, signal: AbortSignal) => unknown, options: ConsumeOptions) {
    this.#queue = queue;
    this.#handler = handler;
    this.#options = options;
    this.#concurrency = Math.max(1, Math.floor(options.concurrency ?? 10));
    if (Number.isNaN(this.#concurrency)) {
      throw invalid("must be a number", "concurrency");
    }
    this.#visibilityMs = options.visibilityMs === 0 ? visibilityMsDefault : (options.visibilityMs ?? visibilityMsDefault);
    this.#renewing = setInterval(() => void this.#renew(), Math.min(this.#visibilityMs / 3, jobHeartbeatMs));
  }

  /** Receives messages until the signal aborts. Throws on a permanent error. */
  async receiveAll(end: AbortSignal): Promise<void> {
    const leave = onAbort(end, () => this.#wake());
    const retryLoop = this.#queue.retryLoop(false);
    try {
      await this.#receiveUntil(end, retryLoop);
    } finally {
      leave();
      retryLoop.stop();
    }
  }

  async #receiveUntil(end: AbortSignal, retryLoop: RetryLoop): Promise<void> {
    void this.#refreshSettings();
    // If a response is lost, repeat the same request, so that its messages arrive without waiting for their visibility
    // timeout.
    let request: { requestId: string; max: number; requestedAt: number; unknown?: boolean } | undefined;
    let drained = false;
    while (!end.aborted) {
      const free = this.#free();
      if (free <= 0) {
        // Avoid Promise.race: a long-pending promise, such as a slow handler's, retains memory for every race that it
        // was in.
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
        continue;
      }
      try {
        // The signal cancels waits, but not receives. A dropped response could contain messages, which would then stay
        // invisible.
        const now = performance.now();
        request = request && now - request.requestedAt < requestIdLifetimeMs ? request : undefined;
        request ??= { requestId: this.#queue.requestId(), max: Math.min(free, receivedMax), requestedAt: now };
        const { max, requestId, requestedAt } = request;
        const messages = await this.#queue.receiveOnce({ max, visibilityMs: this.#visibilityMs }, requestId);
        request = undefined;
        for (const message of messages) {
          this.#begin(message, requestedAt, end.aborted);
        }
        // A busy queue refills during the round trip, so a short response counts only after a wait.
        drained = messages.length === 0 || (drained && messages.length < max);
        // A receive may write to the log, but a wait does not. Each wait checks the queue again, so a missed wake-up is
        // harmless.
        for (let ready = !drained; !ready;) {
          ready = await this.#queue.ready(retryLoop.rejected ? 0 : waitMs, { signal: end, timeoutMs: waitMs + 5000 });
          retryLoop.succeeded();
        }
        retryLoop.succeeded();
      } catch (failure) {
        if (end.aborted) {
          return;
        }
        // An attempt that fails during an outage does not show whether an earlier attempt received messages.
        const error = fromCall(failure);
        if (request && (error.outcomeUnknown || (request.unknown && classifyFailure(error) === "outage"))) {
          request.unknown = true;
        } else {
          request = undefined;
        }
        await retryLoop.backOff(failure, end);
      }
    }
  }

  /**
   * Returns how many more messages can be received. Receives overlap with pending acknowledgements, so that the
   * server can commit both together.
   */
  #free(): number {
    return Math.min(this.#concurrency - this.#handling, 2 * this.#concurrency - this.#working.size);
  }

  /** Waits until all handlers have returned and their messages are settled. */
  async finish(): Promise<void> {
    const { graceMs = 30_000 } = this.#options;
    const grace = after(() => {
      this.#graceExpired.abort();
      for (const held of this.#held) {
        held.lose.abort(new DOMException("the consumer is stopping and its grace period has expired", "AbortError"));
      }
    }, graceMs);
    try {
      await Promise.all(this.#working);
    } finally {
      clearTimeout(grace);
      clearInterval(this.#renewing);
    }
  }

  #begin(message: Message, requestedAt: number, ending: boolean): void {
    const held = { message, lose: new HandlerSignal(), renewedAt: requestedAt };
    message.consumer = this.#queue;
    this.#held.add(held);
    this.#handling++;
    const work = this.#handle(held, ending);
    this.#working.add(work);
    void work.finally(() => {
      this.#held.delete(held);
      this.#working.delete(work);
      this.#wake();
    });
  }

  async #handle(held: Held, ending: boolean): Promise<void> {
    const { message, lose } = held;
    let failed: { readonly error: unknown } | undefined;
    let interrupted = ending;
    try {
      if (!ending) {
        await this.#handler(message, lose.signal);
        interrupted = lose.interrupted;
      }
    } catch (error) {
      failed = { error };
      interrupted = lose.interrupted || (lose.aborted && !isPermanent(error)) || this.#isStop(error);
      report(this.#options.onError ?? (interrupted || message.stale ? undefined : logHandlerFailure), error, message);
    } finally {
      this.#handling--;
      this.#wake();
    }
    if (message.settled || ((failed || interrupted) && message.stale)) {
      return;
    }
    try {
      if (interrupted) {
        await this.#settle((options) => message.nack({ ...options, untried: true })); // a reason would record a failed attempt
      } else {
        if (message.unsentProgress) {
          await message.flushProgress();
        }
        await (failed ? this.#settle(this.#nackAfter(message, failed.error)) : this.#ack(message));
      }
    } catch (error) {
      report(this.#options.onError, error, message); // the message will be redelivered
    }
  }

  /** Reports whether a handler has failed because it used the signal that stops the consumer. */
  #isStop(error: unknown): boolean {
    const { signal } = this.#options;
    return signal?.aborted === true && (error === signal.reason || Object(error).cause === signal.reason);
  }

  /** Returns a function that nacks a message after its handler has failed. */
  #nackAfter(message: Message, error: unknown): (options: SettleOptions) => Promise<void> {
    const reason = reasonOf(error);
    const delayMs = delaysOf(error).retryMs ?? (this.#options.backoffMs ?? handlerBackoffMs)(message.deliveries);
    const nackOptions = isPermanent(error) ? { reason, deadLetter: true } : { reason, delayMs };
    return (options) => message.nack({ ...options, ...nackOptions });
  }

  /** Acknowledges a message, in one request with the others whose handlers have just returned. */
  async #ack(message: Message): Promise<void> {
    const ack = { receipt: message.receipt, result: message.result };
    const error = await this.#acks.add("", ack, sizeOfAck(ack), {}, (acks) =>
      this.#settle((options) => this.#queue.ackAll(acks, options), acks.length > 1),
    );
    if (error !== undefined) {
      throw error;
    }
    message.settled = true;
  }

  /**
   * Retries an ack or nack across outages until the server accepts it or rejects the receipt. A `merged` request that is
   * rejected at once is not retried, so that one of its messages cannot hold up the others.
   */
  async #settle<T>(settle: (options: SettleOptions) => Promise<T>, merged = false): Promise<T> {
    const late = new AbortController();
    const { signal } = late;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const startDeadline = () => {
      timer = after(() => late.abort(), settleMs);
    };
    const leave = onAbort(this.#graceExpired.signal, startDeadline);
    if (this.#graceExpired.signal.aborted) {
      startDeadline();
    }
    const requestId = this.#queue.requestId();
    const retryLoop = this.#queue.retryLoop(true);
    try {
      for (let splits = merged; ; splits = false) {
        try {
          return await settle({ signal, requestId });
        } catch (failure) {
          if (splits && isRejection(failure)) {
            throw failure;
          }
          if (signal.aborted) {
            const message = "the consumer stopped before the server confirmed the ack or nack: the message may be redelivered";
            throw FlotillaError.of(message, { reason: "UNREACHABLE", outcomeUnknown: true });
          }
          await retryLoop.backOff(failure, signal);
        }
      }
    } finally {
      leave();
      clearTimeout(timer);
      retryLoop.stop();
    }
  }

  /** Refreshes the queue's default visibility timeout. */
  async #refreshSettings(): Promise<void> {
    const now = performance.now();
    if (now - this.#refreshedAt < settingsMs) {
      return;
    }
    this.#refreshedAt = now;
    try {
      this.#queueMs = (await this.#queue.get()).settings.visibilityMs ?? visibilityMsDefault;
    } catch {
      this.#refreshedAt = Number.NEGATIVE_INFINITY; // keep the known value, and retry at the next renewal
    }
  }

  /** Extends the visibility timeout of held messages, and aborts the handlers of lost messages. */
  async #renew(): Promise<void> {
    const due = performance.now() + jobHeartbeatMs - this.#visibilityMs / 3;
    const held = [...this.#held].filter(({ message, renewedAt }) => !message.settled && (message.tracked || renewedAt <= due));
    for (let i = 0; i < held.length; i += receivedMax) {
      const part = held.slice(i, i + receivedMax);
      const progress = part.map(({ message }) => message.unsentProgress);
      const requestedAt = performance.now();
      const errors = await this.#queue
        .extendAll(
          part.map(({ message }) => message.receipt),
          this.#visibilityMs,
          { timeoutMs: Math.min(this.#visibilityMs / 3, jobHeartbeatMs) },
          progress.some(Boolean) ? progress.map((one) => one ?? new Uint8Array()) : [],
        )
        .catch((error: unknown) => fromCall(error));
      // Visibility timers pause during a server outage, so keep working for up to the queue's own visibility timeout.
      const keptMs = Math.max(this.#visibilityMs, this.#queueMs) - this.#visibilityMs / 3;
      part.forEach((one, at) => {
        const error = errors instanceof FlotillaError ? errors : errors[at];
        if (error === undefined) {
          one.renewedAt = requestedAt;
          if (progress[at]) {
            one.message.unsentProgress = undefined; // the handler sends its next report itself
          }
        } else if (one.message.settled) {
          // The message was settled in the meantime.
        } else if (error.reason === "RECEIPT_STALE" || performance.now() > one.renewedAt + keptMs) {
          one.message.stale ||= one.message.tracked && error.reason === "RECEIPT_STALE";
          one.lose.abort(error); // the message may be redelivered soon
        }
      });
    }
    if (held.length > 0) {
      void this.#refreshSettings();
    }
  }
}

/** The options for each attempt of an ack or nack. */
type SettleOptions = CallOptions & { readonly requestId: string };

/** Returns the message of any thrown value, or an empty string if it cannot be converted. */
function reasonOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message : error);
  } catch {
    return "";
  }
}
