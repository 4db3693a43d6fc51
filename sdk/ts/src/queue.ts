import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { anyPack, type Timestamp, timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, parse } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { type ConsumeOptions, consume, type Receive, type Received } from "./consume.js";
import { FlotillaError, fromMessage, invalid } from "./errors.js";
import type { Error as ErrorMessage } from "./gen/flotilla/v1/error_pb.js";
import type { ListGroupsRequestSchema, ListGroupsResponse } from "./gen/flotilla/v1/queue_control_pb.js";
import {
  QueueService,
  type QueueSettings as QueueSettingsMessage,
  QueueSettingsSchema,
  type ReceiveMessagesResponse,
  type SendResult as SendResultMessage,
  MessageState as State,
} from "./gen/flotilla/v1/queue_pb.js";
import type { JobInfo, JobState } from "./job-info.js";
import { JobLookup, type JobRef, type WaitJobOptions } from "./job-lookup.js";
import { type JobKind, type JobKindWithResult, newJob } from "./jobs.js";
import type { Fence } from "./kv-options.js";
import { Merger, type Send } from "./merger.js";
import {
  type Ack,
  deliveryOf,
  type JobDelivery,
  Message,
  type MessageOptions,
  type NackOptions,
  type NewMessage,
  newMessage,
  StoredMessage,
  shortReason,
  sizeOfAck,
} from "./message.js";
import {
  type GroupLimits,
  type GroupList,
  groupLimits,
  type PauseOptions,
  type PauseResult,
  type QueueGroup,
  queueGroup,
  queuePause,
  type SetGroupLimitsOptions,
  type UnpauseOptions,
} from "./queue-control.js";
import { checkLimits, type QueueInfo, type QueueSettings, queueInfo, queueSettings } from "./queue-info.js";
import { type UniqueOptions, unique } from "./queue-unique.js";
import type { RetryLoop } from "./retry-loop.js";
import { validated } from "./schema.js";
import { checkQueueControls } from "./server-version.js";
import { durationOf } from "./time.js";
import { unpack, waitFor } from "./wait-for.js";

/** Options that apply to a whole send request. */
export interface SendAllOptions extends CallOptions {
  /** Rejects the request unless this lock is still held. */
  readonly fence?: Fence;
  /** An idempotency key. If your application retries with the same ID, the request is applied only once. */
  readonly requestId?: string;
}

export type SendOptions = SendAllOptions & MessageOptions & UniqueOptions;

/** Whether a message is waiting for its delay, for a consumer, or for an acknowledgement. */
export type MessageState = "delayed" | "ready" | "in flight";

/** The result of looking up a message by ID. */
export interface MessageInfo {
  /** The stored message. */
  readonly message: StoredMessage;
  /** The message's state. */
  readonly state: MessageState;
  /** When the message becomes available, if it is delayed. */
  readonly dueAt: Date | undefined;
}

/** The result of sending a message. */
export interface SendResult {
  /** The message ID. */
  readonly id: bigint;
  /**
   * Whether a message with the same `dedupId` or `uniqueKey` already existed. If so, nothing was added and `id` is
   * that message's ID.
   */
  readonly duplicate: boolean;
  /** For a message sent with `afterLease`, a receipt that withdraws it until the lease ends. See `Queue.received`. */
  readonly receipt: string | undefined;
  /**
   * An unguessable reference to the job, if the queue tracks jobs. A duplicate has it only if its content equals the
   * original's.
   */
  readonly handle?: string;
}

/** The result for one message in a batch. */
export type SendOutcome =
  | (SendResult & { readonly error?: never })
  | {
      /** Why the message was rejected. */
      readonly error: FlotillaError;
      readonly id?: never;
      readonly duplicate?: never;
      readonly receipt?: never;
      readonly handle?: never;
    };

export interface ReceiveOptions extends CallOptions {
  /** The maximum number of messages, up to 100. Default: 1. */
  readonly max?: number;
  /** How long to wait for the first message. The wait continues through outages. Default: 0. */
  readonly waitMs?: number;
  /** The visibility timeout of the messages. Default: the queue's setting. */
  readonly visibilityMs?: number;
  /** A lease ID. When the lease ends, the messages return to the queue, regardless of their visibility timeout. */
  readonly lease?: bigint;
}

/** The duration of one long poll. */
const awaitMs = 15_000;
/** How often `update` reads the settings before it gives up. */
const updateAttemptsMax = 100;

/** A queue with at-least-once delivery. It is created when its first message is sent. */
export class Queue {
  /** The name of the queue. */
  readonly name: string;
  /** The name of the namespace. */
  readonly namespace: string;
  readonly #connection: Connection;
  readonly #jobs: JobLookup;
  #mergeKey: string | undefined;

  /** @internal */
  constructor(connection: Connection, namespace: string, name: string) {
    this.name = name;
    this.namespace = namespace;
    this.#connection = connection;
    this.#jobs = new JobLookup(connection, namespace, name);
  }

  /** Sends a message. It is durable once this returns. Concurrent sends share a request. */
  async send(body: Data, options: SendOptions = {}): Promise<SendResult> {
    const message = { ...newMessage(body, options), ...unique(options) };
    let outcome: SendOutcome | undefined;
    if (options.fence === undefined && this.#merges(options)) {
      if (typeof body !== "string") {
        message.body = new Uint8Array(message.body ?? []); // the caller may reuse its buffer before the request is encoded
      }
      outcome = await this.#merge("send", message, sizeOf(message), options, (messages, shared) => this.#send(messages, shared));
    } else {
      [outcome] = await this.#send([message], options);
    }
    if (outcome === undefined || outcome.error !== undefined) {
      throw outcome?.error ?? new Error("the server returned no result for the message");
    }
    return outcome;
  }

  /**
   * Validates a job's arguments against its schema, and sends them as JSON.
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
   * Sends up to 1,000 messages in one commit, and returns their results in order. A rejected message does not
   * affect the others.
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
   * Receives messages. Acknowledge each message before its visibility timeout expires, or it is redelivered. Most
   * workers should use `consume`, which does this automatically.
   */
  async receive(options: ReceiveOptions = {}): Promise<Message[]> {
    const end = performance.now() + (options.waitMs ?? 0);
    const retryLoop = this.#connection.retryLoop();
    try {
      for (let requestId = this.requestId(); ;) {
        try {
          const { messages } = await this.receiveOnce(options, requestId);
          requestId = this.requestId();
          let left = end - performance.now();
          if (messages.length > 0 || left <= 0) {
            return messages;
          }
          retryLoop.succeeded();
          for (let ready = false; !ready && left > 0; left = end - performance.now()) {
            const wait = Math.min(left, awaitMs);
            ready = await this.ready(wait, { ...(options.signal && { signal: options.signal }), timeoutMs: wait + 5000 });
          }
        } catch (failure) {
          options.signal?.throwIfAborted();
          if (performance.now() >= end) {
            throw failure;
          }
          await retryLoop.backOff(failure, options.signal);
        }
      }
    } finally {
      retryLoop.stop();
    }
  }

  /** @internal Receives messages without waiting. Repeating a request ID returns the same messages. */
  async receiveOnce(options: ReceiveOptions & Partial<Receive>, requestId = this.requestId()): Promise<Received> {
    const request = this.#receiveRequest(options, requestId);
    const isEmpty = ({ messages }: ReceiveMessagesResponse) => messages.length === 0;
    return this.#received(await this.#connection.call(QueueService.method.receiveMessages, request, options, isEmpty), options);
  }

  /** @internal Lets the server run a receive in the commit of the next send. See `WaitChannel.park`. */
  async park(receive: Receive, signal: AbortSignal): Promise<Received | boolean> {
    const method = QueueService.method.receiveMessages;
    const request = anyPack(method.input, create(method.input, this.#receiveRequest(receive, receive.requestId)));
    const response = (await this.#connection.sharedWaits?.park?.(request, signal, this.#connection.traceparent())) ?? false;
    return typeof response === "boolean" ? response : this.#received(unpack(method, response), receive);
  }

  #receiveRequest(options: ReceiveOptions & Partial<Receive>, requestId: string) {
    return {
      ...this.#change(requestId),
      limit: options.max ?? 1,
      prefetch: options.prefetch ?? 0,
      lease: options.lease ?? 0n,
      ...(options.visibilityMs !== undefined && { visibility: durationOf(options.visibilityMs) }),
    };
  }

  #received({ messages, mayPrefetch }: ReceiveMessagesResponse, options: ReceiveOptions): Received {
    return { messages: messages.map((message) => new Message(this, message, options)), mayPrefetch };
  }

  /**
   * Returns the delivery for a receipt, to ack or nack a message that was received by another process or before a
   * restart.
   */
  received(receipt: string): JobDelivery {
    return deliveryOf(this, receipt);
  }

  /** Returns up to 100 waiting messages without receiving them. */
  async peek(
    options: CallOptions & {
      /** The maximum number of messages. Default: 10. */
      readonly max?: number;
    } = {},
  ): Promise<StoredMessage[]> {
    const request = { namespace: this.namespace, queue: this.name, limit: options.max ?? 0 };
    const response = await this.#connection.unary(QueueService.method.peekMessages, request, options);
    return response.messages.map((message) => new StoredMessage(message));
  }

  /** Returns up to 100 delayed messages, earliest first. */
  async peekDelayed(
    options: CallOptions & {
      /** The maximum number of messages. Default: 10. */
      readonly max?: number;
    } = {},
  ): Promise<MessageInfo[]> {
    const request = { namespace: this.namespace, queue: this.name, limit: options.max ?? 0, delayed: true };
    const { messages } = await this.#connection.unary(QueueService.method.peekMessages, request, options);
    return messages.map((message) => ({
      message: new StoredMessage(message),
      state: "delayed",
      dueAt: timestampDate(message.dueAt as Timestamp),
    }));
  }

  /**
   * Looks up a message by the ID that `send` returned. Returns `undefined` if it is not in the queue. Like
   * `cancel`, `reschedule` and `redriveMessage`, it scans the queue unless the message is tracked.
   */
  async message(id: bigint, options: CallOptions = {}): Promise<MessageInfo | undefined> {
    const response = await this.#connection.unary(
      QueueService.method.getMessage,
      { namespace: this.namespace, queue: this.name, id },
      options,
    );
    const state = response.state === State.DELAYED ? "delayed" : response.state === State.IN_FLIGHT ? "in flight" : "ready";
    return (
      response.message && { message: new StoredMessage(response.message), state, dueAt: response.dueAt && timestampDate(response.dueAt) }
    );
  }

  /** Deletes a message that is not in flight. To cancel a running job, use `cancelJob`. */
  async cancel(id: bigint, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(QueueService.method.cancelMessage, { ...this.#change(undefined), id }, options);
  }

  /**
   * Changes when a message becomes available: now, after a delay, or at a given time. The message must not be in
   * flight.
   */
  async reschedule(
    id: bigint,
    options: CallOptions & {
      /** The delay from now. Default: 0. */
      readonly delayMs?: number;
      /** The time at which the message becomes available. */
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

  /** Moves one message from this dead-letter queue to its source queue or another queue. */
  async redriveMessage(
    id: bigint,
    options: CallOptions & {
      /** The destination queue. Default: the message's source queue. */
      readonly to?: string;
    } = {},
  ): Promise<void> {
    await this.#connection.unary(QueueService.method.redriveMessage, { ...this.#change(undefined), id, to: options.to ?? "" }, options);
  }

  /**
   * Returns a job's status in constant time, or `undefined` if the job is unknown or its record has been deleted. See
   * `QueueSettings.jobRetentionMs`.
   */
  async job(job: JobRef, options: CallOptions = {}): Promise<JobInfo | undefined> {
    try {
      return await this.#jobs.get(job, options);
    } catch (error) {
      if (error instanceof FlotillaError && error.reason === "JOB_NOT_FOUND") {
        return undefined;
      }
      throw error;
    }
  }

  /**
   * Waits until a job is done, and returns it. The wait continues through outages. It throws a `JobError` if the job
   * finishes in another state, and fails with `JOB_NOT_FOUND` if the job is unknown.
   */
  waitJob(job: JobRef, options: WaitJobOptions = {}): Promise<JobInfo> {
    return this.#jobs.wait(job, options);
  }

  /**
   * Like `waitJob`, but returns the result, as parsed by the kind's result schema.
   *
   * ```ts
   * const sent = await queue.sendJob(resize, { image: "cat.png" });
   * const { url } = await queue.jobResult(resize, sent, { timeoutMs: 20_000 });
   * ```
   */
  async jobResult<Result>(
    kind: JobKindWithResult<unknown, unknown, unknown, Result>,
    job: JobRef,
    options: WaitJobOptions = {},
  ): Promise<Result> {
    const { id, result, reason } = await this.waitJob(job, options);
    if (result.length === 0) {
      throw FlotillaError.of(`job ${id} is done, but has no result: ${reason || "it was acknowledged without one"}`, {
        reason: "WRONG_STATE",
      });
    }
    return validated(kind.resultSchema, parse(result), `invalid result of job ${id}`);
  }

  /** Lists the jobs in one state, without their results. Finished jobs are listed by descending ID. */
  jobs(state: JobState, options: CallOptions = {}): AsyncGenerator<JobInfo, void, undefined> {
    return this.#jobs.list(state, options);
  }

  /**
   * Cancels a job, even if it is running, and deletes its message. The handler's signal aborts at its next heartbeat,
   * and the job is not retried. It fails with `MESSAGE_NOT_FOUND` if the message has already been deleted.
   */
  async cancelJob(job: JobRef, options: CallOptions = {}): Promise<void> {
    const { id, currentQueue } = await this.#jobs.withMessage(job, options);
    const request = { ...this.#change(undefined), queue: currentQueue, id, running: true };
    await this.#connection.unary(QueueService.method.cancelMessage, request, options);
  }

  /**
   * Makes a dead or delayed job ready now. It fails with `MESSAGE_IN_FLIGHT` if the job is running, and with
   * `MESSAGE_NOT_FOUND` if its message has been deleted.
   */
  async retryJob(job: JobRef, options: CallOptions = {}): Promise<void> {
    const { id, state, queue, currentQueue } = await this.#jobs.withMessage(job, options);
    const holder = new Queue(this.#connection, this.namespace, currentQueue);
    if (state === "dead") {
      await holder.redriveMessage(id, { ...options, to: queue });
    } else {
      await holder.reschedule(id, options);
    }
  }

  /** @internal Waits up to `waitMs`, and returns whether a message may be available. It does not write to the log. */
  async ready(waitMs: number, options: CallOptions): Promise<boolean> {
    const request = { namespace: this.namespace, queue: this.name, wait: durationOf(waitMs) };
    return (await waitFor(this.#connection, QueueService.method.awaitMessages, request, options, waitMs)).ready;
  }

  /**
   * Calls a handler for each message until the signal aborts, and then waits for running handlers. A message is
   * acknowledged when its handler returns. If the handler throws, the message is retried after a delay. An error
   * marked with `permanent` sends it to the dead-letter queue instead, and `snooze` postpones it without using an
   * attempt.
   *
   * At the queue's `attemptTimeoutMs`, the server fails the attempt, and the handler's signal aborts with
   * `ATTEMPT_TIMED_OUT`. A handler that keeps running still counts toward `concurrency`.
   *
   * ```ts
   * await client.queue("mails").consume(async (message) => mail(message.text()), { concurrency: 5, signal });
   * ```
   */
  consume(handler: (message: Message, signal: AbortSignal) => unknown, options: ConsumeOptions = {}): Promise<void> {
    return consume(this, this.#connection.closed, handler, options);
  }

  /** Replaces all settings of the queue. Omitted settings are reset to their defaults. To keep them, use `update`. */
  async set(settings: QueueSettings, options: CallOptions = {}): Promise<void> {
    await this.#set(create(QueueSettingsSchema, queueSettings(settings)), options);
  }

  async #set(settings: QueueSettingsMessage, options: CallOptions, ifVersion?: bigint): Promise<void> {
    if (settings.attemptTimeout !== undefined) {
      await this.#requireControls("a time limit per attempt", options);
    }
    const updateFields = QueueSettingsSchema.fields.map(({ name }) => name); // or the server keeps the newer settings that are unset
    const request = { ...this.#change(undefined), settings, updateFields, ...(ifVersion !== undefined && { ifVersion }) };
    await this.#connection.unary(QueueService.method.setQueue, request, options);
  }

  /**
   * Changes some settings without undoing a concurrent change. `change` receives the current settings and returns the
   * new settings. It is called again if they have changed meanwhile. After 100 attempts, the call fails with
   * `VERSION_MISMATCH`.
   *
   * ```ts
   * await client.queue("mails").update((settings) => ({ ...settings, inFlightMax: 5 }));
   * ```
   */
  async update(change: (settings: QueueSettings) => QueueSettings | Promise<QueueSettings>, options: CallOptions = {}): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      const current = await this.#connection.unary(QueueService.method.getQueue, { namespace: this.namespace, queue: this.name }, options);
      const settings = await change(queueInfo(this.name, current.queue).settings);
      const updated = create(QueueSettingsSchema, queueSettings(settings));
      updated.$unknown = current.queue?.settings?.$unknown ?? []; // settings that only a newer server knows
      try {
        await this.#set(updated, options, current.version);
        return;
      } catch (error) {
        const reason = error instanceof FlotillaError && error.reason;
        if (reason !== "VERSION_MISMATCH" || attempt === updateAttemptsMax) {
          throw error;
        }
      }
    }
  }

  /** Returns the queue's settings and message counts. A queue that does not exist is reported as empty. */
  async get(options: CallOptions = {}): Promise<QueueInfo> {
    const response = await this.#connection.unary(QueueService.method.getQueue, { namespace: this.namespace, queue: this.name }, options);
    return queueInfo(this.name, response.queue);
  }

  /**
   * Moves the messages in this dead-letter queue to their source queues or to one given queue, and resets their
   * delivery counts. Returns the number of messages moved.
   */
  async redrive(
    options: CallOptions & {
      /** The destination queue. Default: the message's source queue. */
      readonly to?: string;
      /** Moves only the dead letters that came from this queue. Default: all. */
      readonly source?: string;
    } = {},
  ): Promise<number> {
    const { to = "", source } = options;
    if (source === "") {
      throw invalid("must not be empty: omit it to move all dead letters", "source");
    }
    if (source !== undefined) {
      await this.#requireControls("a redrive by source", options);
    }
    for (let moved = 0, pageToken = ""; ;) {
      const request = { ...this.#change(undefined), to, source: source ?? "", pageToken };
      const response = await this.#connection.unary(QueueService.method.redriveMessages, request, options);
      moved += response.moved;
      if (!response.more) {
        return moved;
      }
      pageToken = response.nextPageToken;
    }
  }

  /**
   * Stops the deliveries of the queue, or of one group, to all consumers. Sends continue, running handlers finish, and
   * paused messages do not expire. A message that was already delivered or prefetched can still start.
   */
  async pause({ group, reason = "", ...options }: PauseOptions = {}): Promise<PauseResult> {
    const request = { ...this.#change(undefined), reason, ...(group !== undefined && { group }) };
    const { pause, alreadyPaused } = await this.#connection.unary(QueueService.method.pauseQueue, request, options);
    return { ...queuePause(pause), alreadyPaused };
  }

  /**
   * Ends the pause of the queue, or of one group, and returns whether it was paused. Paused groups stay paused when
   * the queue's pause ends, and a stopped FIFO group stays stopped.
   */
  async unpause({ group, ifPause = 0n, ...options }: UnpauseOptions = {}): Promise<boolean> {
    const request = { ...this.#change(undefined), ifPause, ...(group !== undefined && { group }) };
    return (await this.#connection.unary(QueueService.method.unpauseQueue, request, options)).wasPaused;
  }

  /** Returns the groups with the largest backlogs. */
  async groups(
    options: CallOptions & {
      /** The maximum number of groups, up to 100. Default: 20. */
      readonly max?: number;
    } = {},
  ): Promise<GroupList> {
    const { groups, more, approximate } = await this.#listGroups({ limit: options.max ?? 0 }, options);
    return { groups: groups.map((group) => queueGroup(group.name, group)), more, approximate };
  }

  /** Returns one group, even if it has no messages. */
  async group(name: string, options: CallOptions = {}): Promise<QueueGroup> {
    return queueGroup(name, (await this.#listGroups({ group: name }, options)).groups[0]);
  }

  /** Lists the groups that are paused or override a limit, sorted by name. */
  async *overriddenGroups(options: CallOptions = {}): AsyncGenerator<QueueGroup, void, undefined> {
    for (let position = {}, more = true; more;) {
      const page = await this.#listGroups({ overridden: true, limit: 100, ...position }, options);
      for (const group of page.groups) {
        yield queueGroup(group.name, group);
        position = { after: group.name };
      }
      more = page.more;
    }
  }

  /**
   * Overrides the limits of one group, and returns its overrides after the change. An omitted limit does not change,
   * and 0 removes the override.
   *
   * ```ts
   * await client.queue("mails").setGroupLimits("acme", { inFlightMax: 2 });
   * ```
   */
  async setGroupLimits(group: string, limits: GroupLimits, { ifLimits, ...options }: SetGroupLimitsOptions = {}): Promise<GroupLimits> {
    checkLimits(limits);
    const request = { ...limits, ...this.#change(undefined), group, ...(ifLimits && { ifLimits }) };
    return groupLimits((await this.#connection.unary(QueueService.method.setGroupLimits, request, options)).limits);
  }

  #listGroups(query: MessageInitShape<typeof ListGroupsRequestSchema>, options: CallOptions): Promise<ListGroupsResponse> {
    return this.#connection.unary(QueueService.method.listGroups, { namespace: this.namespace, queue: this.name, ...query }, options);
  }

  #requireControls(feature: string, options: CallOptions): Promise<void> {
    return checkQueueControls(feature, this.#listGroups({ queue: "" }, options));
  }

  /**
   * Resumes a stopped group by redelivering the message that stopped it. Returns whether the group was stopped. It does
   * not end a pause: see `unpause`.
   */
  async resume(
    group: string,
    options: CallOptions & {
      /** Moves that message to the dead-letter queue instead of redelivering it. */
      readonly skip?: boolean;
    } = {},
  ): Promise<boolean> {
    const request = { ...this.#change(undefined), group, skip: options.skip ?? false };
    return (await this.#connection.unary(QueueService.method.resumeGroup, request, options)).resumed;
  }

  /** Deletes all messages and returns their number. */
  async purge(
    options: CallOptions & {
      /** Also deletes the queue's settings. */
      readonly remove?: boolean;
    } = {},
  ): Promise<bigint> {
    const request = { ...this.#change(undefined), remove: options.remove ?? false };
    return (await this.#connection.unary(QueueService.method.purgeQueue, request, options)).messages;
  }

  /** @internal */
  get throttled(): boolean {
    return this.#connection.health.throttled;
  }

  /** @internal */
  retryLoop(worked: boolean): RetryLoop {
    return this.#connection.retryLoop(worked);
  }

  /** @internal */
  requestId(): string {
    return this.#connection.requestId();
  }

  /** @internal */
  async ack(receipt: string, options: Settling, result?: Uint8Array<ArrayBuffer>): Promise<void> {
    const ack = { receipt, result };
    const error = this.#merges(options)
      ? await this.#merge("ack", ack, sizeOfAck(ack), options, (acks, shared) => this.ackAll(acks, shared))
      : (await this.ackAll([ack], options))[0];
    if (error !== undefined) {
      throw error;
    }
  }

  /** @internal Acknowledges messages, and returns the error for each, if any. */
  async ackAll(acks: readonly Ack[], { requestId, ...options }: Settling): Promise<(FlotillaError | undefined)[]> {
    const results = acks.some(({ result }) => result?.length) ? acks.map(({ result }) => result ?? new Uint8Array()) : [];
    const request = { ...this.#change(requestId), receipts: acks.map(({ receipt }) => receipt), results };
    const response = await this.#connection.call(QueueService.method.ackMessages, request, options);
    return response.results.map((result) => result.error && fromMessage(result.error));
  }

  /** @internal */
  async nack(receipt: string, { requestId, ...options }: Settling & NackOptions): Promise<void> {
    const request = {
      ...this.#change(requestId),
      receipts: [receipt],
      delay: durationOf(options.delayMs ?? 0),
      untried: options.untried ?? false,
      reason: shortReason(options.reason ?? ""),
      deadLetter: options.deadLetter ?? false,
    };
    throwIfError((await this.#connection.call(QueueService.method.nackMessages, request, options)).results[0]?.error);
  }

  /** @internal Returns messages to the queue without counting an attempt. */
  returnAll(messages: readonly Message[], { requestId, ...options }: Settling): Promise<unknown> {
    const request = { ...this.#change(requestId), receipts: messages.map(({ receipt }) => receipt), untried: true };
    return this.#connection.call(QueueService.method.nackMessages, request, options);
  }

  /** @internal Extends visibility timeouts, and returns the error for each receipt, if any. */
  async extendAll(
    receipts: string[],
    visibilityMs: number | undefined,
    options: CallOptions,
    progress: Uint8Array<ArrayBuffer>[] = [],
  ): Promise<(FlotillaError | undefined)[]> {
    const visibility = visibilityMs === undefined ? {} : { visibility: durationOf(visibilityMs) };
    const request = { ...this.#change(undefined), receipts, progress, ...visibility };
    const response = await this.#connection.call(QueueService.method.extendMessages, request, options);
    return response.results.map((result) => result.error && fromMessage(result.error));
  }

  /** Reports whether a call can share a request, which has only one ID and one trace context. */
  #merges({ requestId }: Settling): boolean {
    return requestId === undefined && this.#connection.traceparent() === undefined;
  }

  #merge<Item, Result>(
    kind: "send" | "ack",
    item: Item,
    bytes: number,
    { signal, timeoutMs = this.#connection.timeoutMs }: CallOptions,
    send: Send<Item, Result>,
  ): Promise<Result | undefined> {
    this.#connection.merger ??= new Merger();
    this.#mergeKey ??= JSON.stringify([this.namespace, this.name]);
    return this.#connection.merger.add(kind + this.#mergeKey, item, bytes, signal ? { signal, timeoutMs } : { timeoutMs }, send);
  }

  #change(requestId: string | undefined): { namespace: string; queue: string; requestId: string } {
    return { namespace: this.namespace, queue: this.name, requestId: requestId ?? this.#connection.requestId() };
  }
}

/** Options for an ack or nack. */
type Settling = CallOptions & { readonly requestId?: string };

/** Estimates the size of a message. */
function sizeOf({ body, attributes = {}, group = "", dedupId = "", uniqueKey = "" }: ReturnType<typeof newMessage>): number {
  let bytes = (body?.length ?? 0) + group.length + dedupId.length + uniqueKey.length;
  for (const name in attributes) {
    bytes += name.length + (attributes[name]?.length ?? 0);
  }
  return bytes;
}

function throwIfError(error: ErrorMessage | undefined): void {
  if (error !== undefined) {
    throw fromMessage(error);
  }
}

export function sendResult({ id, duplicate, receipt, handle }: SendResultMessage): SendResult {
  return { id, duplicate, receipt: receipt || undefined, ...(handle && { handle }) };
}

function sendOutcome(result: SendResultMessage): SendOutcome {
  return result.error === undefined ? sendResult(result) : { error: fromMessage(result.error) };
}
