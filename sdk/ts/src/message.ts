import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode, encodeStatus, parse } from "./bytes.js";
import type { CallOptions } from "./call.js";
import { checkedSnooze, delaysOf } from "./delay.js";
import { FlotillaError, invalid } from "./errors.js";
import type { Message as MessageMessage, NewMessageSchema } from "./gen/flotilla/v1/queue_pb.js";
import { permanent } from "./permanent.js";
import { classifyFailure } from "./retry-loop.js";
import { durationOf, msOf } from "./time.js";

/** Options for one message. */
export type MessageOptions = {
  /** Up to 32 key-value pairs of metadata. */
  readonly attributes?: Readonly<Record<string, string>>;
  /** The priority, from 0 to 9. Messages with a higher priority are delivered first. */
  readonly priority?: number;
  /** The message group, such as a customer ID. Groups are served round-robin. */
  readonly group?: string;
  /** Messages with the same ID are enqueued only once within the queue's deduplication window. */
  readonly dedupId?: string;
  /**
   * Delays the message until the lease with this ID ends, for example to clean up after a crashed worker. Until
   * then, you can withdraw the message with the returned receipt.
   */
  readonly afterLease?: bigint;
} & (
  | {
      /** Delays delivery by this duration. */
      readonly delayMs?: number;
      readonly at?: never;
    }
  | {
      /** Delays delivery until this time. */
      readonly at: Date;
      readonly delayMs?: never;
    }
);

/** A message in a batch. */
export type NewMessage = MessageOptions & {
  /** The message body. */
  readonly body: Data;
};

/** Converts a message to its protobuf form. */
export function newMessage(body: Data, options: MessageOptions): MessageInitShape<typeof NewMessageSchema> {
  const { attributes, priority = 0, group = "", dedupId = "", afterLease = 0n, delayMs, at } = options;
  return {
    body: encode(body),
    attributes: { ...attributes },
    priority,
    group,
    dedupId,
    afterLease,
    ...(delayMs !== undefined && { delay: durationOf(delayMs) }),
    ...(at !== undefined && { at: timestampFromDate(at) }),
  };
}

/** A message stored in a queue. */
export class StoredMessage {
  /** The message ID, which is greater than that of every earlier message in the namespace. */
  readonly id: bigint;
  /** The message body. */
  readonly body: Uint8Array;
  /** The message's metadata, as key-value pairs. */
  readonly attributes: Readonly<Record<string, string>>;
  /** The priority, from 0 to 9. Messages with a higher priority are delivered first. */
  readonly priority: number;
  /** The message group, or an empty string. */
  readonly group: string;
  /** The number of deliveries, including the current one. */
  readonly deliveries: number;
  /** When it was sent. */
  readonly sentAt: Date | undefined;
  /** For a dead letter, the source queue. */
  readonly deadFrom: string | undefined;
  /** The reason given for the last nack or for dead-lettering, or an empty string. */
  readonly reason: string;
  /** For a dead letter, the number of deliveries in the source queue. */
  readonly deadDeliveries: number;
  /** Whether the message is tracked as a job, so that it can have progress and a result. */
  readonly tracked: boolean;

  /** @internal */
  constructor(message: MessageMessage) {
    this.id = message.id;
    this.body = message.body;
    this.attributes = message.attributes;
    this.priority = message.priority;
    this.group = message.group;
    this.deliveries = message.deliveries;
    this.sentAt = message.sentAt && timestampDate(message.sentAt);
    this.deadFrom = message.deadFrom || undefined;
    this.reason = message.reason;
    this.deadDeliveries = message.deadDeliveries;
    this.tracked = message.tracked;
  }

  /** Returns the body as text. */
  text(): string {
    return decode(this.body);
  }

  /** Parses the body as JSON. */
  json(): unknown {
    return parse(this.body);
  }
}

export interface NackOptions extends CallOptions {
  /** The delay before the message is redelivered. Default: 0. */
  readonly delayMs?: number;
  /** Does not count this delivery, because no processing was attempted. */
  readonly untried?: boolean;
  /** A human-readable reason. Above 1 KiB, its beginning and its end are kept. See `Message.reason`. */
  readonly reason?: string;
  /**
   * Moves the message to the dead-letter queue instead of retrying it. That is the queue's `deadLetterQueue`, or by
   * default the queue's name followed by `/dead`.
   */
  readonly deadLetter?: boolean;
}

const reasonBytesMax = 1024;

/** @internal Removes the middle of a long reason. An error names its cause first, and a command's output names it last. */
export function shortReason(reason: string): string {
  const bytes = encodeStatus(reason);
  if (bytes.length <= reasonBytesMax) {
    return decode(bytes);
  }
  const half = reasonBytesMax / 2 - 2; // leaves space for the ellipsis
  return `${decode(bytes.subarray(0, half)).replace(/\uFFFD$/, "")}…${decode(bytes.subarray(-half)).replace(/^\uFFFD+/, "")}`;
}

/** One delivery of a message, which must be acknowledged or nacked. */
export interface Delivery {
  /** Identifies this delivery, so that another process can acknowledge it. See `Queue.received`. */
  readonly receipt: string;
  /** The name of the queue. */
  readonly queue: string;
  /** The name of the queue's namespace. */
  readonly namespace: string;
  /** Acknowledges the message, which deletes it from the queue. */
  ack(options?: CallOptions): Promise<void>;
  /** Returns the message to the queue for redelivery, optionally after a delay. */
  nack(options?: NackOptions): Promise<void>;
  /** Resets the visibility timeout to `visibilityMs` from now. Default: the queue's visibility timeout. */
  extend(visibilityMs?: number, options?: CallOptions): Promise<void>;
  /** @internal The value from `setResult`. */
  result?: Bytes | undefined;
}

/** A delivery that can report a job's progress and result. Both are ignored if the message is not tracked. */
export interface JobDelivery extends Delivery {
  /**
   * Sets the result, which is stored in the same commit as the acknowledgement. Above 16 KiB, it throws `TOO_LARGE`.
   * That error is `permanent`, because a retry would repeat the work.
   */
  setResult(result: Data): void;
  /** Returns the message for redelivery after a delay of at most 12 hours, without using an attempt. */
  snooze(delayMs: number, options?: CallOptions): Promise<void>;
  /**
   * Stores up to 1 KiB as the job's progress, and restarts the visibility timeout. It fails with `RECEIPT_STALE` if
   * the job was canceled. For a delivery from `Queue.received`, call `extend` first to set the timeout. An outage or a
   * rate limit is not an error: a consumer sends the latest progress later.
   */
  reportProgress(progress: Data, options?: CallOptions): Promise<void>;
}

type Bytes = Uint8Array<ArrayBuffer>;

interface Visibility {
  readonly visibilityMs?: number | undefined;
}

/** @internal The acknowledgement of one message. */
export interface Ack {
  readonly receipt: string;
  readonly result?: Bytes | undefined;
}

/** @internal */
export function sizeOfAck({ receipt, result }: Ack): number {
  return receipt.length + (result?.length ?? 0);
}

/** The part of a `Queue` that settles and extends its deliveries. */
export interface SourceQueue {
  readonly name: string;
  readonly namespace: string;
  ack(receipt: string, options: CallOptions, result?: Bytes): Promise<void>;
  nack(receipt: string, options: NackOptions): Promise<void>;
  extendAll(
    receipts: string[],
    visibilityMs: number | undefined,
    options: CallOptions,
    progress?: Bytes[],
  ): Promise<(FlotillaError | undefined)[]>;
}

/** The receipt of messages created by `Jobs.do`. They are not in any queue, so transactions skip their acknowledgements. */
export const testReceipt = "(test)";

const resultBytesMax = 16 << 10;
const progressBytesMax = 1 << 10;
/** How long a progress report delays a consumer's handler at most. */
const progressMs = 2000;

/**
 * Returns the delivery for a receipt. `received` has the visibility timeout of the receive, if this process made it.
 * Progress repeats the last timeout, because the queue's default could be shorter. `onUnsent` gets the progress that
 * could not be reported because of an outage or a rate limit.
 */
export function deliveryOf(
  queue: SourceQueue,
  receipt: string,
  tracked = true,
  received?: Visibility,
  onUnsent?: (progress: Bytes) => void,
): JobDelivery {
  let visibility = received;
  const extend = async (visibilityMs: number | undefined, options: CallOptions, progress?: Bytes[]) => {
    const [error] = await queue.extendAll([receipt], visibilityMs, options, progress);
    if (error) {
      throw error;
    }
  };
  const delivery: JobDelivery = {
    receipt,
    queue: queue.name,
    namespace: queue.namespace,
    ack: (options = {}) => queue.ack(receipt, options, delivery.result),
    nack: (options = {}) => queue.nack(receipt, options),
    // A reason would record a failed attempt.
    snooze: async (delayMs, options = {}) => queue.nack(receipt, { ...options, delayMs: checkedSnooze(delayMs), untried: true }),
    extend: (visibilityMs, options = {}) => {
      visibility = { visibilityMs };
      return extend(visibilityMs, options);
    },
    setResult: (result) => {
      const bytes = tracked ? new Uint8Array(encode(result)) : undefined;
      if (bytes && bytes.length > resultBytesMax) {
        const text = "the job's result is larger than 16 KiB: store it elsewhere, and return its location";
        throw permanent(FlotillaError.of(text, { reason: "TOO_LARGE" }));
      }
      delivery.result = bytes;
    },
    reportProgress: async (progress, options = {}) => {
      if (!tracked) {
        return;
      }
      if (visibility === undefined) {
        throw invalid("the visibility timeout of this receipt is unknown: use Queue.received, and call extend before reportProgress");
      }
      const bytes = new Uint8Array(encodeStatus(progress));
      try {
        await extend(visibility.visibilityMs, options, [bytes]);
      } catch (error) {
        const temporary = error instanceof FlotillaError && (classifyFailure(error) === "outage" || error.reason === "QUOTA_EXCEEDED");
        if (!temporary || options.signal?.aborted) {
          throw error;
        }
        onUnsent?.(bytes);
      }
    },
  };
  return delivery;
}

/** The request that delivered a message to a push target. */
export interface PushInfo {
  /** The `webhook-id` header. It is the same for every attempt, so use it as an idempotency key. */
  readonly id: string;
  /** The schedule that sent the message, if any. */
  readonly schedule: string | undefined;
  /** When the schedule's run was due. */
  readonly dueAt: Date | undefined;
  /** Whether the request only checks the target, and has no message to process. */
  readonly test: boolean;
}

/** A received message. It is hidden from other consumers until its visibility timeout expires. */
export class Message extends StoredMessage implements JobDelivery {
  /** Identifies this delivery, so that another process can acknowledge it. See `Queue.received`. */
  readonly receipt: string;
  /** The name of the queue. */
  readonly queue: string;
  /** The name of the queue's namespace. */
  readonly namespace: string;
  /** The time limit of this delivery, if it has one. See `QueueSettings.attemptTimeoutMs`. */
  readonly attemptTimeoutMs: number | undefined;
  /** @internal When the response arrived. It is set only with `attemptTimeoutMs`. */
  readonly arrivedAt: number;
  /** Set if the message was delivered to a push target. `ack`, `nack` and `extend` then fail, but transactions work. */
  declare readonly push?: PushInfo;
  /** @internal Whether this process has acknowledged or nacked the message, directly or in a transaction. */
  settled = false;
  /** @internal Whether the server has rejected the receipt of a tracked message, for example after a cancellation. */
  stale = false;
  /** @internal Set if a consumer extends the visibility timeout. It then also sends `unsentProgress`. */
  consumer: { readonly throttled: boolean } | undefined;
  /** @internal */
  unsentProgress: Bytes | undefined;
  readonly #delivery: JobDelivery;

  /** @internal */
  constructor(queue: SourceQueue, message: MessageMessage, received?: Visibility) {
    super(message);
    this.receipt = message.receipt;
    this.queue = queue.name;
    this.namespace = queue.namespace;
    this.attemptTimeoutMs = msOf(message.attemptTimeout) || undefined;
    this.arrivedAt = this.attemptTimeoutMs ? performance.now() : 0;
    this.#delivery = deliveryOf(queue, message.receipt, message.tracked, received, (progress) => this.#defer(progress));
  }

  /** Acknowledges the message, which deletes it from the queue. */
  async ack(options: CallOptions = {}): Promise<void> {
    await this.#delivery.ack(options);
    this.settled = true;
  }

  /** Returns the message to the queue for redelivery, optionally after a delay. */
  async nack(options: NackOptions = {}): Promise<void> {
    await this.#delivery.nack(options);
    this.settled = true;
  }

  /** Returns the message for redelivery after a delay of at most 12 hours, without using an attempt. */
  async snooze(delayMs: number, options: CallOptions = {}): Promise<void> {
    await this.#delivery.snooze(delayMs, options);
    this.settled = true;
  }

  /** Resets the visibility timeout to `visibilityMs` from now. Default: the queue's visibility timeout. */
  extend(visibilityMs?: number, options: CallOptions = {}): Promise<void> {
    return this.#delivery.extend(visibilityMs, options);
  }

  /** Sets the job's result. It throws if the message was already settled without one. See `JobDelivery.setResult`. */
  setResult(result: Data): void {
    if (this.settled && this.tracked && !this.result?.length && encode(result).length > 0) {
      throw permanent(invalid("it was set after the message was acknowledged or nacked, and is not stored", "result"));
    }
    this.#delivery.setResult(result);
  }

  /** Stores the job's progress, and restarts the visibility timeout. See `JobDelivery.reportProgress`. */
  async reportProgress(progress: Data, options: CallOptions = {}): Promise<void> {
    // At a rate limit, reports would use up the allowance that extensions need.
    const later = this.unsentProgress || this.consumer?.throttled;
    if (later && this.tracked && !this.stale && !options.signal?.aborted && this.#defer(new Uint8Array(encodeStatus(progress)))) {
      return;
    }
    try {
      await this.#delivery.reportProgress(progress, this.consumer ? { timeoutMs: progressMs, ...options } : options);
    } catch (error) {
      this.stale ||= error instanceof FlotillaError && error.reason === "RECEIPT_STALE";
      throw error;
    }
  }

  /** @internal Makes a last attempt to report unsent progress, before the message is settled. */
  async flushProgress(): Promise<void> {
    await this.#delivery.reportProgress(this.unsentProgress ?? "", { timeoutMs: progressMs }).catch(() => {}); // the outcome matters more
  }

  /** Leaves a progress report to the consumer's next extension, and returns whether that is possible. */
  #defer(progress: Bytes): boolean {
    const possible = this.consumer !== undefined && progress.length <= progressBytesMax;
    if (possible) {
      this.unsentProgress = progress;
    }
    return possible;
  }

  /** @internal */
  get result(): Bytes | undefined {
    return this.#delivery.result;
  }
}

/** @internal Logs a handler's error, unless the handler only asked for a later retry. */
export function logHandlerFailure(error: unknown, { id, queue }: Message): void {
  if (delaysOf(error).retryMs === undefined) {
    console.error("failed to process message %s of queue %s:", String(id), JSON.stringify(queue), error);
  }
}
