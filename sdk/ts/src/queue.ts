import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode } from "./bytes.js";
import type { CallOptions, Connection } from "./connection.js";
import { type ConsumeOptions, consume } from "./consume.js";
import { type FlotillaError, fromMessage } from "./errors.js";
import type { Error as ErrorMessage } from "./gen/flotilla/v1/error_pb.js";
import { QueueService, type SendResult as SendResultMessage, MessageState as State } from "./gen/flotilla/v1/queue_pb.js";
import { type JobKind, newJob } from "./jobs.js";
import type { Fence } from "./kv-options.js";
import type { Lasting } from "./lasting.js";
import {
  type Delivery,
  deliveryOf,
  Message,
  type MessageOptions,
  type NackOptions,
  type NewMessage,
  newMessage,
  StoredMessage,
} from "./message.js";
import { type QueueInfo, type QueueSettings, queueInfo, queueSettings } from "./queue-info.js";
import { type UniqueOptions, unique } from "./queue-unique.js";
import { durationOf } from "./time.js";

/** What a request to send says besides its messages. */
export interface SendAllOptions extends CallOptions {
  /** Refuses the messages unless this lock is still held. */
  readonly fence?: Fence;
  /** Names the request, so that a retry of the program's own takes effect once. */
  readonly requestId?: string;
}

export type SendOptions = SendAllOptions & MessageOptions & UniqueOptions;

/** What a message in a queue waits for: its time, somebody who receives it, or an acknowledgement by who has it. */
export type MessageState = "delayed" | "ready" | "in flight";

/** A message that was looked at by its number. */
export interface MessageInfo {
  /** What is in the queue. */
  readonly message: StoredMessage;
  /** What it waits for. */
  readonly state: MessageState;
  /** When it may be received, if it is delayed. */
  readonly dueAt: Date | undefined;
}

/** A message that was sent. */
export interface SendResult {
  /** The message's number. */
  readonly id: bigint;
  /** One with its `dedupId` or `uniqueKey` was there already, which has this `id`: nothing was added. */
  readonly duplicate: boolean;
  /** Of a message that waits for the end of a lease: takes it back until then, by `Queue.received`. */
  readonly receipt: string | undefined;
}

/** What became of one of several messages. */
export type SendOutcome =
  | (SendResult & { readonly error?: never })
  | {
      /** Why it was refused. */
      readonly error: FlotillaError;
      readonly id?: never;
      readonly duplicate?: never;
      readonly receipt?: never;
    };

export interface ReceiveOptions extends CallOptions {
  /** How many messages to receive at most, up to 100. Default: 1. */
  readonly max?: number;
  /** How long to wait for the first one, over any outage. Default: not at all. */
  readonly waitMs?: number;
  /** For how long nobody else gets them. Default: what the queue says. */
  readonly visibilityMs?: number;
  /** The id of a lease with which they come back, however long their visibility is. */
  readonly lease?: bigint;
}

/** How much of a reason is sent. */
const reasonBytesMax = 1024;
/** How long one call waits for messages. */
const awaitMs = 15_000;

/** A queue of messages, each of which is delivered at least once. It is there with its first message. */
export class Queue {
  /** Its name. */
  readonly name: string;
  /** The name of its namespace. */
  readonly namespace: string;
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection, namespace: string, name: string) {
    this.name = name;
    this.namespace = namespace;
    this.#connection = connection;
  }

  /** Sends a message. It is durable once this returns. */
  async send(body: Data, options: SendOptions = {}): Promise<SendResult> {
    const [outcome] = await this.#send([{ ...newMessage(body, options), ...unique(options) }], options);
    if (outcome === undefined || outcome.error !== undefined) {
      throw outcome?.error ?? new Error("the server did not answer for the message");
    }
    return outcome;
  }

  /**
   * Sends a job: its arguments as JSON, which the kind's schema must let through.
   *
   * ```ts
   * await client.queue("mails").sendJob(welcome, { address: "ada@example.com" });
   * ```
   */
  async sendJob<Input, Args>(kind: JobKind<Input, Args>, args: Input, options: SendOptions = {}): Promise<SendResult> {
    const { body, attributes = {} } = await newJob(kind, args, options);
    return this.send(body, { ...options, attributes });
  }

  /**
   * Sends up to 1,000 messages in one commit, and tells what became of each, in their order. One that is refused keeps
   * no other out.
   */
  async sendAll(messages: readonly (Data | (NewMessage & UniqueOptions))[], options: SendAllOptions = {}): Promise<SendOutcome[]> {
    const all = messages.map((one) =>
      typeof one === "string" || one instanceof Uint8Array ? newMessage(one, {}) : { ...newMessage(one.body, one), ...unique(one) },
    );
    return this.#send(all, options);
  }

  async #send(messages: ReturnType<typeof newMessage>[], { fence, requestId, ...options }: SendAllOptions): Promise<SendOutcome[]> {
    const request = { ...this.#change(requestId), messages, ...(fence && { fence: { lock: fence.lock, token: fence.token } }) };
    return (await this.#connection.call(QueueService.method.sendMessages, request, options)).results.map(sendOutcome);
  }

  /**
   * Receives messages. Each must be acknowledged, or others receive it once its time is over: `consume` sees to that,
   * and to all else that a worker needs.
   */
  async receive(options: ReceiveOptions = {}): Promise<Message[]> {
    const end = performance.now() + (options.waitMs ?? 0);
    const lasting = this.#connection.lasting();
    try {
      for (let requestId = this.requestId(); ; ) {
        try {
          const messages = await this.receiveOnce(options, requestId);
          requestId = this.requestId();
          let left = end - performance.now();
          if (messages.length > 0 || left <= 0) {
            return messages;
          }
          lasting.works();
          for (let ready = false; !ready && left > 0; left = end - performance.now()) {
            const wait = Math.min(left, awaitMs);
            ready = await this.ready(wait, { ...(options.signal && { signal: options.signal }), timeoutMs: wait + 5000 });
          }
        } catch (failure) {
          options.signal?.throwIfAborted();
          if (performance.now() >= end) {
            throw failure;
          }
          await lasting.outlast(failure, options.signal);
        }
      }
    } finally {
      lasting.ends();
    }
  }

  /** @internal receives what there is now. The same request gets the same messages, however often it is made. */
  async receiveOnce(options: ReceiveOptions, requestId = this.requestId()): Promise<Message[]> {
    const request = {
      ...this.#change(requestId),
      limit: options.max ?? 1,
      lease: options.lease ?? 0n,
      ...(options.visibilityMs !== undefined && { visibility: durationOf(options.visibilityMs) }),
    };
    const answer = await this.#connection.call(QueueService.method.receiveMessages, request, options);
    return answer.messages.map((message) => new Message(this, message));
  }

  /** The delivery that a receipt names, to settle a message that was received elsewhere, or before a restart. */
  received(receipt: string): Delivery {
    return deliveryOf(this, receipt);
  }

  /** Shows up to 100 messages that wait, without receiving them. */
  async peek(
    options: CallOptions & {
      /** At most so many. Default: 10. */
      readonly max?: number;
    } = {},
  ): Promise<StoredMessage[]> {
    const request = { namespace: this.namespace, queue: this.name, limit: options.max ?? 0 };
    const answer = await this.#connection.unary(QueueService.method.peekMessages, request, options);
    return answer.messages.map((message) => new StoredMessage(message));
  }

  /**
   * Looks at one message by its number, which sending it has returned; `undefined` if it is not there, or not any more. The
   * queue is searched for it, here and in the next three methods: that takes the longer the more messages there are.
   */
  async message(id: bigint, options: CallOptions = {}): Promise<MessageInfo | undefined> {
    const answer = await this.#connection.unary(
      QueueService.method.getMessage,
      { namespace: this.namespace, queue: this.name, id },
      options,
    );
    const state = answer.state === State.DELAYED ? "delayed" : answer.state === State.IN_FLIGHT ? "in flight" : "ready";
    return answer.message && { message: new StoredMessage(answer.message), state, dueAt: answer.dueAt && timestampDate(answer.dueAt) };
  }

  /** Removes one message that nobody has received. */
  async cancel(id: bigint, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(QueueService.method.cancelMessage, { ...this.#change(undefined), id }, options);
  }

  /** Has one message that nobody has received be received now, after a delay, or at a moment. */
  async reschedule(
    id: bigint,
    options: CallOptions & {
      /** After how long. Default: now. */
      readonly delayMs?: number;
      /** When. */
      readonly at?: Date;
    } = {},
  ): Promise<void> {
    const { delayMs, at, ...call } = options;
    const request = {
      ...this.#change(undefined),
      id,
      ...(delayMs !== undefined && { delay: durationOf(delayMs) }),
      ...(at !== undefined && { at: timestampFromDate(at) }),
    };
    await this.#connection.unary(QueueService.method.rescheduleMessage, request, call);
  }

  /** Sends one dead letter of this queue to where it comes from, or to another queue. */
  async redriveMessage(
    id: bigint,
    options: CallOptions & {
      /** The queue to send it to. Default: where it comes from. */
      readonly to?: string;
    } = {},
  ): Promise<void> {
    await this.#connection.unary(QueueService.method.redriveMessage, { ...this.#change(undefined), id, to: options.to ?? "" }, options);
  }

  /** @internal waits until there may be something to receive, or for so long, and reports whether there is. It writes nothing to the log. */
  async ready(waitMs: number, options: CallOptions): Promise<boolean> {
    const request = { namespace: this.namespace, queue: this.name, wait: durationOf(waitMs) };
    return (await this.#connection.unary(QueueService.method.awaitMessages, request, options)).ready;
  }

  /**
   * Has a function deal with the messages until the signal ends, and returns once it has ended for all that it was
   * given. A message is acknowledged when the function returns. When it throws the message comes again after a while, unless the error is
   * marked by `permanent`: then it is a dead letter at once.
   *
   * ```ts
   * await client.queue("mails").consume(async (message) => mail(message.text()), { concurrency: 5, signal });
   * ```
   */
  consume(handler: (message: Message, signal: AbortSignal) => unknown, options: ConsumeOptions = {}): Promise<void> {
    return consume(this, this.#connection.closed, handler, options);
  }

  /** Sets all settings of the queue; what is left out has its default. */
  async set(settings: QueueSettings, options: CallOptions = {}): Promise<void> {
    const request = { ...this.#change(undefined), settings: queueSettings(settings) };
    await this.#connection.unary(QueueService.method.setQueue, request, options);
  }

  /** Tells how the queue is, and how much is in it. One that nothing was ever sent to is empty. */
  async get(options: CallOptions = {}): Promise<QueueInfo> {
    const answer = await this.#connection.unary(QueueService.method.getQueue, { namespace: this.namespace, queue: this.name }, options);
    return queueInfo(this.name, answer.queue);
  }

  /**
   * Sends the dead letters of this queue to where each comes from, or all to one queue, with their deliveries counted
   * anew. It tells how many they were.
   */
  async redrive(
    options: CallOptions & {
      /** The queue to send them to. Default: where each comes from. */
      readonly to?: string;
    } = {},
  ): Promise<number> {
    for (let moved = 0; ; ) {
      const request = { ...this.#change(undefined), to: options.to ?? "" };
      const answer = await this.#connection.unary(QueueService.method.redriveMessages, request, options);
      moved += answer.moved;
      if (!answer.more) {
        return moved;
      }
    }
  }

  /**
   * Has a group go on that has stopped at a message, with that message again; with `skip` it becomes a dead letter. It
   * tells whether the group had stopped.
   */
  async resume(
    group: string,
    options: CallOptions & {
      /** Makes the message that the group has stopped at a dead letter. */
      readonly skip?: boolean;
    } = {},
  ): Promise<boolean> {
    const request = { ...this.#change(undefined), group, skip: options.skip ?? false };
    return (await this.#connection.unary(QueueService.method.resumeGroup, request, options)).resumed;
  }

  /** Removes all messages, and tells how many they were; with `remove` the settings too. */
  async purge(
    options: CallOptions & {
      /** Removes the settings too. */
      readonly remove?: boolean;
    } = {},
  ): Promise<bigint> {
    const request = { ...this.#change(undefined), remove: options.remove ?? false };
    return (await this.#connection.unary(QueueService.method.purgeQueue, request, options)).messages;
  }

  /** @internal */
  lasting(worked: boolean): Lasting {
    return this.#connection.lasting(worked);
  }

  /** @internal */
  requestId(): string {
    return this.#connection.requestId();
  }

  /** @internal */
  async ack(receipt: string, { requestId, ...options }: Settling): Promise<void> {
    const request = { ...this.#change(requestId), receipts: [receipt] };
    refuse((await this.#connection.call(QueueService.method.ackMessages, request, options)).results[0]?.error);
  }

  /** @internal */
  async nack(receipt: string, { requestId, ...options }: Settling & NackOptions): Promise<void> {
    const request = {
      ...this.#change(requestId),
      receipts: [receipt],
      delay: durationOf(options.delayMs ?? 0),
      untried: options.untried ?? false,
      reason: decode(encode(options.reason ?? "").subarray(0, reasonBytesMax)).replace(/\uFFFD$/, ""),
      deadLetter: options.deadLetter ?? false,
    };
    refuse((await this.#connection.call(QueueService.method.nackMessages, request, options)).results[0]?.error);
  }

  /** @internal tells for each receipt why it was not extended, if so. */
  async extendAll(receipts: string[], visibilityMs: number | undefined, options: CallOptions): Promise<(FlotillaError | undefined)[]> {
    const visibility = visibilityMs === undefined ? {} : { visibility: durationOf(visibilityMs) };
    const request = { ...this.#change(undefined), receipts, ...visibility };
    const answer = await this.#connection.call(QueueService.method.extendMessages, request, options);
    return answer.results.map((result) => result.error && fromMessage(result.error));
  }

  #change(requestId: string | undefined): { namespace: string; queue: string; requestId: string } {
    return { namespace: this.namespace, queue: this.name, requestId: requestId ?? this.#connection.requestId() };
  }
}

/** Settling is what a request that settles a message takes. */
type Settling = CallOptions & { readonly requestId?: string };

function refuse(error: ErrorMessage | undefined): void {
  if (error !== undefined) {
    throw fromMessage(error);
  }
}

export function sendResult({ id, duplicate, receipt }: SendResultMessage): SendResult {
  return { id, duplicate, receipt: receipt || undefined };
}

function sendOutcome(result: SendResultMessage): SendOutcome {
  return result.error === undefined ? sendResult(result) : { error: fromMessage(result.error) };
}
