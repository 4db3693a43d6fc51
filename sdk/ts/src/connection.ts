import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { create, toBinary } from "@bufbuild/protobuf";
import { anyPack, anyUnpack, type Duration, type MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import type { Transport } from "@connectrpc/connect";
import { ownProcess, shared } from "#transport";
import { anySignal } from "./abort.js";
import { Batcher, cannotEncodeCall, type OpenStreams } from "./batcher.js";
import type { Caller, CallOptions } from "./call.js";
import type { ClientProcess } from "./client-process.js";
import type { Denials } from "./denials.js";
import { Endpoints, type Routed } from "./endpoints.js";
import { closed, type FlotillaError, fromCall, invalid } from "./errors.js";
import { BatchRequestSchema, KVService, type Operation, type OperationResult, OperationSchema } from "./gen/flotilla/v1/kv_pb.js";
import { type ClientState, Health } from "./health.js";
import type { LeaseRenewer } from "./lease-renewer.js";
import type { Merger } from "./merger.js";
import { requestIds } from "./request-id.js";
import { Retries } from "./retry.js";
import { RetryLoop } from "./retry-loop.js";
import { needsServerCheck, ServerCheck } from "./server-version.js";
import { msOf } from "./time.js";
import type { WaitChannel } from "./waits.js";
import { WatchMux } from "./watch-mux.js";

/** @internal Optional features of a connection. */
export interface Extras {
  readonly serverless?: boolean | undefined;
  readonly hideProcess?: boolean | undefined;
  /** Whether to move to a random node in the region of the first. */
  readonly spread?: boolean;
  readonly openStreams?: OpenStreams | undefined;
  /** A `detached` channel does not keep the process alive. */
  readonly openWaits?: (closed: AbortSignal, endpoints: Endpoints, detached: boolean) => WaitChannel | undefined;
  /** Returns the W3C Trace Context `traceparent` header for the current call. */
  readonly traceparent?: (() => string | undefined) | undefined;
  /** Called when the client disconnects or reconnects. See `Client.state`. */
  readonly onStateChange?: ((state: ClientState) => void) | undefined;
  readonly onQuotaWait?: ((error: FlotillaError) => void) | undefined;
}

/** The fields of a request that determine how it is sent. */
interface Routing {
  readonly namespace?: string;
  readonly requestId?: string;
  readonly wait?: Duration;
}

/** The timeout of a connectivity probe. */
const probeMs = 5000;
/** The timeout of the request for a node's region. */
const regionMs = 2000;
/** The writes without a request ID that have the same effect if they are applied twice in a row. */
const harmlessToRepeat = /^(Set|Update|ExchangeToken)/;
/** The idempotency level of read-only methods. */
const noSideEffects = 1 satisfies MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS;

/** @internal Sends, batches, retries and cancels calls. All handles of a client share one connection. */
export class Connection implements Caller {
  readonly transport: Transport;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
  /** Whether the process may be frozen as soon as a call returns. */
  readonly serverless: boolean;
  readonly #hideProcess: boolean;
  #process: ClientProcess | undefined;
  readonly traceparent: () => string | undefined;
  readonly #endpoints: Endpoints;
  /** One transport and one batcher per node. */
  readonly #transports: readonly Transport[];
  readonly #batchers: readonly Batcher[];
  readonly #closing = new AbortController();
  /** Returns a new request ID, which makes retries of a write idempotent. */
  readonly requestId = requestIds();
  readonly #waitChannel: WaitChannel | undefined;
  /** The channel for the waits that an application awaits, which keep the process alive. See `waitFor`. */
  readonly sharedWaits: WaitChannel | undefined;
  /** The numbers of waits that cannot use `sharedWaits`. */
  readonly waiting = { polls: 0, readers: 0 };
  /** Set by `renewerOf`, so that the keys-only bundle does not include the class. */
  renewer: LeaseRenewer | undefined;
  /** Set by the first rate limiter, for the same reason. */
  denials: Denials | undefined;
  /** Set by the first queue, for the same reason. */
  merger: Merger | undefined;
  #watches: WatchMux | undefined;
  readonly health: Health;
  readonly #retries: Retries;
  /** False once the transport has failed to encode a call in a batch. */
  #batchesCalls = true;
  readonly #serverCheck = new ServerCheck((namespace, options) => this.call(KVService.method.getWithTTL, { namespace }, options));

  constructor(transports: readonly Transport[], timeoutMs: number, extras: Extras = {}) {
    const { openStreams, openWaits, traceparent = () => undefined, onStateChange } = extras;
    this.#transports = transports;
    const regionOf = async (node: number) =>
      (await (transports[node] as Transport).unary(KVService.method.batch, this.closed, regionMs, undefined, {})).message.location?.region;
    this.#endpoints = new Endpoints(transports.length, () => this.#retries.spend({}), extras.spread ? regionOf : undefined);
    this.transport = this.#endpoints.combine(transports);
    this.serverless = extras.serverless ?? false;
    this.#hideProcess = extras.hideProcess ?? false;
    this.health = new Health(this.#closing.signal, this.serverless ? undefined : () => this.#probe(), onStateChange, extras.onQuotaWait);
    this.#retries = new Retries(this.health);
    shared(this.#closing.signal);
    this.timeoutMs = timeoutMs;
    this.traceparent = traceparent;
    this.#batchers = transports.map((transport) => new Batcher(transport, this.#closing.signal, openStreams));
    this.#waitChannel = openWaits?.(this.#closing.signal, this.#endpoints, true);
    this.sharedWaits = openWaits?.(this.#closing.signal, this.#endpoints, false);
  }

  /**
   * Creates the retry state of a long-running operation. `worked` is true if it continues an operation that has
   * already succeeded.
   */
  retryLoop(worked = false): RetryLoop {
    return new RetryLoop(this.health, worked);
  }

  /** Sends an empty request and returns its error, if any. */
  async #probe(): Promise<FlotillaError | undefined> {
    try {
      await this.transport.unary(KVService.method.batch, this.closed, probeMs, undefined, create(BatchRequestSchema));
      return undefined;
    } catch (error) {
      return fromCall(error);
    }
  }

  /** The process to report with claims. It is read once, because a retry must match the original request. */
  get process(): ClientProcess | undefined {
    this.#process ??= this.#hideProcess ? undefined : ownProcess();
    return this.#process;
  }

  /** Multiplexes the client's watches over shared streams. */
  get watches(): WatchMux {
    this.#watches ??= new WatchMux(this);
    return this.#watches;
  }

  /** The channel for waits that do not keep the process alive, if the transport has one. */
  get waitChannel(): WaitChannel | undefined {
    return this.#waitChannel;
  }

  /** Aborts when the client is closed. */
  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  close(): void {
    this.#closing.abort(closed());
  }

  /** Sends a call as a separate request. Use it for long polls and infrequent calls. */
  async unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    input: MessageInitShape<I>,
    options: CallOptions = {},
  ): Promise<MessageShape<O>> {
    let request = create(method.input, input);
    const traceparent = this.traceparent();
    const header = traceparent === undefined ? undefined : { traceparent };
    const send = async (node: number, signal: AbortSignal, leftMs: number) => {
      try {
        return (await (this.#transports[node] as Transport).unary(method, signal, leftMs, header, request)).message;
      } catch (error) {
        // A long poll is silent on a healthy node too. An ordinary read is hedged, and shows that the client is connected again.
        if (!changes && call.waitMs && fromCall(error).reason === "NOT_LEADER") {
          request = { ...request, wait: undefined };
          call.waitMs = 0;
        }
        throw error;
      }
    };
    const changes = method.idempotency !== noSideEffects;
    const { namespace = "", requestId, wait } = request as Routing;
    if (!this.#serverCheck.passed && needsServerCheck(request)) {
      await this.#serverCheck.run(namespace, options);
    }
    const repeatable = !changes || Boolean(requestId) || method.name === "KeepAlive";
    const call: Routed<MessageShape<O>> = { namespace, changes, repeatable, waitMs: msOf(wait), send };
    const once = !repeatable && !harmlessToRepeat.test(method.name);
    return this.#retry(options, call, () => toBinary(method.input, request), once);
  }

  /** Sends an operation in a batch with concurrent operations. */
  async operate(
    operation: Operation["operation"],
    bytes: number,
    options: CallOptions = {},
    changes = !reads(operation),
    { namespace = "", requestId } = operation.value as Routing,
    isEmpty?: (result: OperationResult["result"]) => boolean,
  ): Promise<OperationResult["result"]> {
    const traceParent = this.traceparent() ?? "";
    const send = (node: number, signal: AbortSignal, leftMs: number) =>
      (this.#batchers[node] as Batcher).add({ operation, traceParent }, bytes, signal, leftMs);
    const encode = () => toBinary(OperationSchema, create(OperationSchema, { operation }));
    if (!this.#serverCheck.passed && needsServerCheck(operation.value)) {
      await this.#serverCheck.run(namespace, options);
    }
    try {
      return await this.#retry(options, { namespace, changes, repeatable: !changes || Boolean(requestId), isEmpty, send }, encode);
    } catch (error) {
      throw await this.#serverCheck.explain(error, !changes && operation.case !== "txn", namespace, options);
    }
  }

  /** Like `unary`, but batched like `operate`. Use it only for calls that do not wait. For `isEmpty`, see `Routed`. */
  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    input: MessageInitShape<I>,
    options: CallOptions = {},
    isEmpty?: (response: MessageShape<O>) => boolean,
  ): Promise<MessageShape<O>> {
    if (!this.#batchesCalls) {
      return this.unary(method, input, options);
    }
    const request = encoded(() => create(method.input, input));
    const value = encoded(() => anyPack(method.input, request));
    if (!this.#serverCheck.passed && needsServerCheck(request)) {
      await this.#serverCheck.run((request as Routing).namespace ?? "", options);
    }
    const changes = method.idempotency !== noSideEffects;
    const unpack = (result: OperationResult["result"]) => {
      const response = result.case === "call" ? anyUnpack(result.value, method.output) : undefined;
      if (response === undefined) {
        throw new Error(`the server returned an unexpected response to ${method.name}`);
      }
      return response;
    };
    const empty = isEmpty && ((result: OperationResult["result"]) => isEmpty(unpack(result)));
    try {
      return unpack(await this.operate({ case: "call", value }, value.value.length, options, changes, input as Routing, empty));
    } catch (error) {
      if (!cannotEncodeCall(error)) {
        throw error;
      }
      this.#batchesCalls = false;
      return this.unary(method, input, options);
    }
  }

  async #retry<T>(options: CallOptions, call: Routed<T>, encode: () => unknown, once = false): Promise<T> {
    const { timeoutMs = this.timeoutMs } = options;
    if (Number.isNaN(timeoutMs)) {
      throw invalid("must be a number of milliseconds", "timeoutMs");
    }
    const attempt = {
      changes: call.changes,
      once,
      make: (signal: AbortSignal, leftMs: number) => this.#endpoints.attempt(call, signal, leftMs),
      check: () => void encoded(encode),
    };
    const end = anySignal(options.afterClose ? new AbortController().signal : this.closed, options.signal);
    try {
      return await this.#retries.run(attempt, Math.min(timeoutMs, timerMaxMs), end.signal);
    } finally {
      end.leave();
    }
  }
}

/** Reports whether an operation is read-only. */
function reads({ case: kind, value }: Operation["operation"]): boolean {
  return kind === "get" || kind === "range" || (kind === "txn" && value.requestId === "");
}

/** The longest delay that `setTimeout` supports. */
const timerMaxMs = 2 ** 31 - 1;

/** @internal Runs an encoder, and converts a failure, such as a fractional count, to an `INVALID_FIELD` error. */
export function encoded<T>(encode: () => T): T {
  try {
    return encode();
  } catch (error) {
    throw invalid(`the request cannot be sent: ${error instanceof Error ? error.message : error}`, undefined, error);
  }
}
