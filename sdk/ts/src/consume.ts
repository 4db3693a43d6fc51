import { anySignal, onAbort } from "./abort.js";
import type { CallOptions } from "./call.js";
import { delaysOf } from "./delay.js";
import { FlotillaError, fromCall, invalid, report } from "./errors.js";
import { HandlerSignal } from "./handler-signal.js";
import { isRejection, Merger } from "./merger.js";
import { type Ack, logHandlerFailure, type Message, type SourceQueue, sizeOfAck } from "./message.js";
import { isPermanent } from "./permanent.js";
import { HandlerPace, holdMs, prefetchVisibilityMinMs } from "./prefetch.js";
import type { QueueInfo } from "./queue-info.js";
import { classifyFailure, type RetryLoop } from "./retry-loop.js";
import { after, handlerBackoffMs } from "./time.js";
import { TimeLimit } from "./time-limit.js";

export interface ConsumeOptions {
  /** Stops the consumer. It receives no more messages, and immediately nacks those that no handler has started. */
  readonly signal?: AbortSignal;
  /**
   * The maximum number of concurrent handlers. A handler may start before the previous message's acknowledgement
   * reaches the server. While handlers finish faster than a round trip, the consumer prefetches up to 100 messages,
   * unless the queue is FIFO or has limits. It returns those that have not started within 100 ms. Default: 10.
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
  /**
   * Called when a handler throws, exceeds its time limit (`ATTEMPT_TIMED_OUT`) or keeps running after it
   * (`HANDLER_STUCK`), and when a message cannot be acknowledged. By default, errors of handlers are logged with
   * `console.error`.
   */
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

/** @internal One receive of a consumer. */
export interface Receive {
  readonly requestId: string;
  /** The number of messages for free handlers. */
  readonly max: number;
  readonly prefetch: number;
  readonly visibilityMs: number;
}

/** @internal */
export interface Received {
  readonly messages: Message[];
  readonly mayPrefetch: boolean;
}

/** A receive that is repeated until its outcome is known. */
interface PendingReceive extends Receive {
  readonly requestedAt: number;
  /** Whether an attempt may have been applied. */
  unknown?: boolean;
  /** Whether it may have been applied long ago, so that the visibility timeout of its messages may be almost over. */
  readonly wasParked?: boolean;
}

/** The part of a `Queue` that a consumer uses. */
interface ConsumedQueue extends SourceQueue {
  readonly throttled: boolean;
  get(): Promise<QueueInfo>;
  /** @internal */
  ackAll(acks: readonly Ack[], options: SettleOptions): Promise<(FlotillaError | undefined)[]>;
  /** @internal */
  returnAll(messages: readonly Message[], options: SettleOptions): Promise<unknown>;
  /** @internal */
  receiveOnce(receive: Receive, requestId: string): Promise<Received>;
  /** @internal */
  park(receive: Receive, signal: AbortSignal): Promise<Received | boolean>;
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
  limit?: TimeLimit;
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
  readonly #working = new Set<Promise<unknown>>();
  /** The messages that wait for a handler, oldest first. It is empty unless all handlers are running. */
  readonly #prefetched: { readonly message: Message; readonly requestedAt: number; readonly until: number }[] = [];
  #holding: ReturnType<typeof setTimeout> | undefined;
  readonly #pace = new HandlerPace();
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
    let request: PendingReceive | undefined;
    let [drained, mayPrefetch] = [false, false];
    while (!end.aborted) {
      const capacity = this.#capacity(mayPrefetch && !drained);
      if (capacity.max + capacity.prefetch === 0) {
        // Avoid Promise.race: a long-pending promise, such as a slow handler's, retains memory for every race that it
        // was in.
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
        continue;
      }
      try {
        const waits = drained;
        drained = false;
        if (waits) {
          // A receive may write to the log, but a wait does not. A parked receive gets the next message in the commit
          // of its send. That counts as prefetching, because this process may be gone by then.
          const parked = this.#newReceive({ max: 0, prefetch: capacity.max });
          const outcome = mayPrefetch && (await this.#queue.park(parked, end));
          if (outcome === true) {
            request = { ...parked, requestedAt: performance.now(), unknown: true, wasParked: true };
          } else if (outcome === false) {
            await this.#awaitMessages(end, retryLoop);
          } else if (outcome.messages.length > 0) {
            if (Date.now() - Number(outcome.messages[0]?.sentAt) < this.#visibilityMs / 3) {
              this.#accept(outcome.messages, performance.now(), end);
            } else {
              this.#return(outcome.messages); // this process was frozen, so another consumer may have them by now
            }
            retryLoop.succeeded();
            drained = true;
            continue;
          }
          end.throwIfAborted();
        }
        // The signal cancels waits, but not receives. A dropped response could contain messages, which would then stay
        // invisible.
        const now = performance.now();
        request = request && now - request.requestedAt < requestIdLifetimeMs ? request : undefined;
        request ??= this.#newReceive(waits ? this.#capacity(false) : capacity);
        const { max, requestedAt, wasParked } = request;
        const received = await this.#queue.receiveOnce(request, request.requestId);
        const { messages } = received;
        request = undefined;
        mayPrefetch = received.mayPrefetch && !wasParked; // an ordinary wait handles whatever has made it fail
        this.#pace.received(performance.now() - now);
        if (wasParked) {
          this.#return(messages);
        } else {
          this.#accept(messages, requestedAt, end);
        }
        // A busy queue refills during the round trip, so a short response counts only after a wait.
        drained = (messages.length === 0 && (max > 0 || received.mayPrefetch)) || (waits && messages.length < max);
        if (!drained || waits) {
          retryLoop.succeeded();
        } else if (mayPrefetch) {
          retryLoop.started(); // keep the backoff, because it may be the wait that fails
        }
      } catch (failure) {
        if (end.aborted) {
          return;
        }
        // An attempt that fails during an outage does not show whether an earlier attempt received messages.
        const error = fromCall(failure);
        mayPrefetch = false;
        if (request && (error.outcomeUnknown || (request.unknown && classifyFailure(error) === "outage"))) {
          request.unknown = true;
        } else {
          request = undefined;
        }
        await retryLoop.backOff(failure, end);
      }
    }
  }

  #newReceive(capacity: Pick<Receive, "max" | "prefetch">): PendingReceive {
    return { ...capacity, requestId: this.#queue.requestId(), visibilityMs: this.#visibilityMs, requestedAt: performance.now() };
  }

  /** Each wait checks the queue again, so a missed wake-up is harmless. */
  async #awaitMessages(end: AbortSignal, retryLoop: RetryLoop): Promise<void> {
    for (let ready = false; !ready;) {
      ready = await this.#queue.ready(retryLoop.rejected ? 0 : waitMs, { signal: end, timeoutMs: waitMs + 5000 });
      retryLoop.succeeded();
    }
  }

  /**
   * Returns how many messages to request for free handlers, and how many to prefetch. Receives overlap with pending
   * acknowledgements, so that the server can commit both together.
   */
  #capacity(mayPrefetch: boolean): Pick<Receive, "max" | "prefetch"> {
    const ahead = mayPrefetch && this.#visibilityMs >= prefetchVisibilityMinMs ? this.#pace.ahead(this.#concurrency) : 0;
    const most = this.#concurrency + ahead;
    const unused = Math.min(most - this.#handling, 2 * most - this.#working.size) - this.#prefetched.length;
    const total = Math.max(0, Math.min(unused, receivedMax));
    const max = Math.min(total, this.#concurrency - this.#handling);
    // One large receive costs less than several small ones.
    return { max, prefetch: max === 0 && total < ahead / 2 ? 0 : total - max };
  }

  /** Starts a handler for each message, or keeps the message until one is free. */
  #accept(messages: Message[], requestedAt: number, end: AbortSignal): void {
    const until = performance.now() + holdMs;
    for (const message of messages) {
      if (this.#handling < this.#concurrency && this.#prefetched.length === 0) {
        this.#begin(message, requestedAt, end);
      } else {
        this.#prefetched.push({ message, requestedAt, until });
      }
    }
    this.#startPrefetched(end);
  }

  /** Starts the oldest prefetched messages. It returns them all if one has waited too long, or if the consumer is stopping. */
  #startPrefetched(end: AbortSignal): void {
    for (let next = this.#prefetched[0]; next !== undefined; next = this.#prefetched[0]) {
      const leftMs = next.until - performance.now();
      if (leftMs <= 0 || end.aborted) {
        this.#returnPrefetched();
      } else if (this.#handling < this.#concurrency) {
        this.#prefetched.shift();
        this.#begin(next.message, next.requestedAt, end);
      } else {
        this.#holding ??= after(() => {
          this.#holding = undefined;
          this.#startPrefetched(end);
        }, leftMs);
        return;
      }
    }
  }

  #returnPrefetched(): void {
    this.#pace.reset();
    this.#return(this.#prefetched.splice(0).map(({ message }) => message));
  }

  /** Returns messages in the background, with one request and without counting an attempt. */
  #return(messages: Message[]): void {
    const [first] = messages;
    if (first !== undefined) {
      const returning = this.#settle((options) => this.#queue.returnAll(messages, options));
      this.#track(returning.catch((error: unknown) => report(this.#options.onError, error, first)));
    }
  }

  /** Waits until all handlers have returned and their messages are settled. */
  async finish(): Promise<void> {
    const { graceMs = 30_000 } = this.#options;
    clearTimeout(this.#holding);
    this.#returnPrefetched();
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

  #begin(message: Message, requestedAt: number, end: AbortSignal): void {
    const held = { message, lose: new HandlerSignal(), renewedAt: requestedAt };
    message.consumer = this.#queue;
    this.#held.add(held);
    this.#handling++;
    this.#track(this.#handle(held, end), held);
  }

  #track(work: Promise<unknown>, held?: Held): void {
    this.#working.add(work);
    void work.finally(() => {
      if (held !== undefined) {
        this.#held.delete(held);
      }
      this.#working.delete(work);
      this.#wake();
    });
  }

  async #handle(held: Held, end: AbortSignal): Promise<void> {
    const { message, lose } = held;
    const [ending, began] = [end.aborted, performance.now()];
    let failed: { readonly error: unknown } | undefined;
    let interrupted = ending;
    let snoozeMs: number | undefined;
    const reportFailure = (error: unknown) => report(this.#options.onError ?? logHandlerFailure, error, message);
    if (message.attemptTimeoutMs !== undefined) {
      held.limit = new TimeLimit(message, held.renewedAt, (reason) => lose.abort(reason), reportFailure);
    }
    try {
      if (!ending) {
        await this.#handler(message, lose.signal);
        interrupted = lose.interrupted;
      }
    } catch (error) {
      failed = { error };
      interrupted = lose.interrupted || (lose.aborted && !isPermanent(error)) || this.#isStop(error);
      snoozeMs = delaysOf(error).snoozeMs;
      if (snoozeMs === undefined && held.limit?.error === undefined) {
        report(this.#options.onError ?? (interrupted || message.stale ? undefined : logHandlerFailure), error, message);
      }
    } finally {
      held.limit?.stop();
      this.#pace.finished(performance.now() - began);
      this.#handling--;
      this.#startPrefetched(end);
      this.#wake();
    }
    const timedOut = held.limit?.error;
    if (timedOut && !message.settled && (failed || interrupted)) {
      const own = failed && failed.error !== timedOut;
      reportFailure(own ? FlotillaError.of(timedOut.message, { reason: timedOut.reason, cause: failed?.error }) : timedOut);
      return; // the server fails the attempt, and a nack could replace its reason or undo the attempt
    }
    if (message.settled || ((failed || interrupted) && message.stale)) {
      return;
    }
    try {
      if (interrupted && snoozeMs === undefined) {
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
    const { retryMs, snoozeMs } = delaysOf(error);
    if (snoozeMs !== undefined) {
      return (options) => message.snooze(snoozeMs, options);
    }
    const reason = reasonOf(error);
    const delayMs = retryMs ?? (this.#options.backoffMs ?? handlerBackoffMs)(message.deliveries);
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
    const held = [...this.#held].filter(
      ({ message, renewedAt, limit }) => !message.settled && !limit?.error && (message.tracked || renewedAt <= due),
    );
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
          one.limit?.explainStale();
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
