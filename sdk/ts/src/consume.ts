import type { CallOptions } from "./connection.js";
import { either, whenEnded } from "./ending.js";
import { FlotillaError, fromCall, invalid, report } from "./errors.js";
import { failureOf, type Lasting } from "./lasting.js";
import type { Message } from "./message.js";
import { isPermanent } from "./permanent.js";
import type { Queue } from "./queue.js";
import { after, restMs } from "./time.js";

export interface ConsumeOptions {
  /** Ends the consumer: nothing more is received, and what nobody has begun with goes back at once. */
  readonly signal?: AbortSignal;
  /**
   * How many messages are dealt with at the same time. Default: 10. The next message may come before the acknowledgement
   * of the one before it has arrived.
   */
  readonly concurrency?: number;
  /**
   * After how long others have the messages of a consumer that is gone; it renews them by itself. One that is cut off goes on until
   * others have them, or the queue's own time is over. Default: 30 s.
   */
  readonly visibilityMs?: number;
  /** How long a message waits that failed. Default: about a second, twice as long each time, up to 5 minutes. */
  readonly backoffMs?: (deliveries: number) => number;
  /**
   * How long handlers may go on once the consumer ends, before their signals end too. Default: 30 s. What they have done is told to the
   * server for ten seconds more, if it is away.
   */
  readonly graceMs?: number;
  /** Is told why a message was given back, or could not be acknowledged. */
  readonly onError?: (error: unknown, message: Message) => void;
}

/** How long one call waits for messages. */
const waitMs = 15_000;
const receivedMax = 100;

const visibilityMsDefault = 30_000;
/** How often the consumer asks how long the queue gives to those who ask for nothing else. */
const settingsMs = 60_000;
/** For how long the server is told of what a handler has done, from its end on, once the handlers' time is over. */
const settleMs = 10_000;
/** For how long the server knows a request by its id, and answers it again. */
const knownMs = 9 * 60_000;

/** Held is a message that a handler deals with, or whose end is told to the server. */
interface Held {
  readonly message: Message;
  readonly lose: AbortController;
  /** When it was received, or renewed last. */
  renewedAt: number;
}

export async function consume(
  queue: Queue,
  closed: AbortSignal,
  handler: (message: Message, signal: AbortSignal) => unknown,
  options: ConsumeOptions,
): Promise<void> {
  const consumer = new Consumer(queue, handler, options);
  const end = either(closed, options.signal);
  try {
    await consumer.receiveAll(end.signal);
  } finally {
    end.leave();
    await consumer.finish();
  }
}

class Consumer {
  readonly #queue: Queue;
  readonly #handler: (message: Message, signal: AbortSignal) => unknown;
  readonly #options: ConsumeOptions;
  readonly #concurrency: number;
  readonly #visibilityMs: number;
  /** For how long the queue keeps a message from others by itself. */
  #queueMs = visibilityMsDefault;
  #askedAt = Number.NEGATIVE_INFINITY;
  readonly #held = new Set<Held>();
  /** How many handlers are under way. */
  #handling = 0;
  readonly #working = new Set<Promise<void>>();
  readonly #renewing: ReturnType<typeof setInterval>;
  /** Ends when the handlers' time is over. */
  readonly #over = new AbortController();
  /** Has a consumer that is full look again. */
  #wake = () => {};

  constructor(queue: Queue, handler: (message: Message, signal: AbortSignal) => unknown, options: ConsumeOptions) {
    this.#queue = queue;
    this.#handler = handler;
    this.#options = options;
    this.#concurrency = Math.max(1, Math.floor(options.concurrency ?? 10));
    if (Number.isNaN(this.#concurrency)) {
      throw invalid("must be a number", "concurrency");
    }
    this.#visibilityMs = options.visibilityMs === 0 ? visibilityMsDefault : (options.visibilityMs ?? visibilityMsDefault);
    this.#renewing = setInterval(() => void this.#renew(), this.#visibilityMs / 3);
  }

  /** receiveAll returns when the signal ends, and throws if the server refuses to give messages. */
  async receiveAll(end: AbortSignal): Promise<void> {
    const leave = whenEnded(end, () => this.#wake());
    const lasting = this.#queue.lasting(false);
    try {
      await this.#receiveUntil(end, lasting);
    } finally {
      leave();
      lasting.ends();
    }
  }

  async #receiveUntil(end: AbortSignal, lasting: Lasting): Promise<void> {
    void this.#learn();
    // A request whose answer was lost is made again as it was: so its messages come at once, and not after their time.
    let request: { requestId: string; max: number; asked: number; unknown?: boolean } | undefined;
    while (!end.aborted) {
      const free = this.#free();
      if (free <= 0) {
        // No race of promises: one that is long pending, as a slow handler's, keeps what is left of all its races.
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
        continue;
      }
      try {
        // The end of the signal ends the waiting and no request for messages: its answer may have some, which
        // nobody else would get for long.
        const now = performance.now();
        request = request && now - request.asked < knownMs ? request : undefined;
        request ??= { requestId: this.#queue.requestId(), max: Math.min(free, receivedMax), asked: now };
        const { max, requestId, asked } = request;
        const messages = await this.#queue.receiveOnce({ max, visibilityMs: this.#visibilityMs }, requestId);
        request = undefined;
        for (const message of messages) {
          this.#begin(message, asked, end.aborted);
        }
        // Receiving may write to the log, and waiting does not. Each wait looks at the queue anew, so a missed wake-up strands nothing.
        for (let ready = messages.length > 0; !ready; ) {
          ready = await this.#queue.ready(lasting.refused ? 0 : waitMs, { signal: end, timeoutMs: waitMs + 5000 });
          lasting.works();
        }
        lasting.works();
      } catch (failure) {
        if (end.aborted) {
          return;
        }
        // An attempt that fails during an outage does not show whether an earlier attempt received messages.
        const error = fromCall(failure);
        if (request && (error.outcomeUnknown || (request.unknown && failureOf(error) === "outage"))) {
          request.unknown = true;
        } else {
          request = undefined;
        }
        await lasting.outlast(failure, end);
      }
    }
  }

  /**
   * free is how many messages there is room for. The next ones are received while the last ones are acknowledged: the
   * server can write both to its log at once.
   */
  #free(): number {
    return Math.min(this.#concurrency - this.#handling, 2 * this.#concurrency - this.#working.size);
  }

  /** finish returns once all handlers have ended, and the server knows what they have done. */
  async finish(): Promise<void> {
    const { graceMs = 30_000 } = this.#options;
    const grace = after(() => {
      this.#over.abort();
      for (const held of this.#held) {
        held.lose.abort(new DOMException("the consumer ends, and its time for that is over", "AbortError"));
      }
    }, graceMs);
    try {
      await Promise.all(this.#working);
    } finally {
      clearTimeout(grace);
      clearInterval(this.#renewing);
    }
  }

  #begin(message: Message, asked: number, ending: boolean): void {
    const held = { message, lose: new AbortController(), renewedAt: asked };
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
    let settle = (options: SettleOptions) => message.ack(options);
    let failed: { readonly error: unknown } | undefined;
    try {
      if (ending) {
        settle = (options) => message.nack({ ...options, untried: true });
      } else {
        await this.#handler(message, lose.signal);
      }
    } catch (error) {
      failed = { error };
      report(this.#options.onError, error, message);
    } finally {
      this.#handling--;
      this.#wake();
    }
    try {
      if (!message.settled) {
        await this.#settle(failed ? this.#givingBack(held, failed.error) : settle);
      }
    } catch (error) {
      report(this.#options.onError, error, message); // it comes again
    }
  }

  /** givingBack is what gives a message back whose handler has failed. */
  #givingBack({ message, lose }: Held, error: unknown): (options: SettleOptions) => Promise<void> {
    const reason = reasonOf(error);
    const delayMs = (this.#options.backoffMs ?? restMs)(message.deliveries);
    const back = { delayMs, untried: lose.signal.aborted };
    const told = isPermanent(error) ? { reason, deadLetter: true } : { reason, ...back };
    return (options) =>
      message.nack({ ...options, ...told }).catch((failure: unknown) => {
        if (fromCall(failure).reason !== "UNIMPLEMENTED") {
          throw failure;
        }
        return message.nack({ ...options, ...back }); // servers that are older take no reason
      });
  }

  /** settle tells the server of the end of a message, over any outage, until that is answered: also that the receipt has ended. */
  async #settle(settle: (options: SettleOptions) => Promise<void>): Promise<void> {
    const late = new AbortController();
    const { signal } = late;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const hurry = () => {
      timer = after(() => late.abort(), settleMs);
    };
    const leave = whenEnded(this.#over.signal, hurry);
    if (this.#over.signal.aborted) {
      hurry();
    }
    const requestId = this.#queue.requestId();
    const lasting = this.#queue.lasting(true);
    try {
      for (;;) {
        try {
          await settle({ signal, requestId });
          return;
        } catch (failure) {
          if (signal.aborted) {
            const message = "the server could not be told of the message's end before the consumer's: it may come again";
            throw FlotillaError.of(message, { reason: "UNREACHABLE", outcomeUnknown: true });
          }
          await lasting.outlast(failure, signal);
        }
      }
    } finally {
      leave();
      clearTimeout(timer);
      lasting.ends();
    }
  }

  /** learn finds out what the queue's own time is. */
  async #learn(): Promise<void> {
    const now = performance.now();
    if (now - this.#askedAt < settingsMs) {
      return;
    }
    this.#askedAt = now;
    try {
      this.#queueMs = (await this.#queue.get()).settings.visibilityMs ?? visibilityMsDefault;
    } catch {
      this.#askedAt = Number.NEGATIVE_INFINITY; // what is known holds on, and the next renewal asks again
    }
  }

  /** renew keeps the messages that are held from others, and ends the work on those that are lost. */
  async #renew(): Promise<void> {
    const held = [...this.#held].filter(({ message }) => !message.settled);
    for (let i = 0; i < held.length; i += receivedMax) {
      const part = held.slice(i, i + receivedMax);
      const asked = performance.now();
      const errors = await this.#queue
        .extendAll(
          part.map(({ message }) => message.receipt),
          this.#visibilityMs,
          { timeoutMs: this.#visibilityMs / 3 },
        )
        .catch((error: unknown) => fromCall(error));
      // No time passes for the messages while their server is away, so only the queue's own time says when it has been too long.
      const keptMs = Math.max(this.#visibilityMs, this.#queueMs) - this.#visibilityMs / 3;
      part.forEach((one, at) => {
        const error = errors instanceof FlotillaError ? errors : errors[at];
        if (error === undefined) {
          one.renewedAt = asked;
        } else if (one.message.settled) {
          // it was dealt with meanwhile
        } else if (error.reason === "RECEIPT_STALE" || performance.now() > one.renewedAt + keptMs) {
          one.lose.abort(error); // others may have it soon
        }
      });
    }
    if (held.length > 0) {
      void this.#learn();
    }
  }
}

/** What is said of a request that settles a message, each time that it is made. */
type SettleOptions = CallOptions & { readonly requestId: string };

/** reasonOf is what an error says, whatever was thrown; nothing if that has no text. */
function reasonOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message : error);
  } catch {
    return "";
  }
}
