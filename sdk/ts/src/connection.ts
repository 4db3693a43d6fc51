import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { create, toBinary } from "@bufbuild/protobuf";
import { anyPack, anyUnpack, type MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import type { Transport } from "@connectrpc/connect";
import { shared } from "#transport";
import { either } from "./ending.js";
import { closed, type FlotillaError, fromCall, invalid } from "./errors.js";
import { Gathering, type OpenStreams } from "./gathering.js";
import { BatchRequestSchema, KVService, type Operation, type OperationResult, OperationSchema } from "./gen/flotilla/v1/kv_pb.js";
import { type ClientState, Health } from "./health.js";
import { Keeper } from "./keeper.js";
import { Lasting } from "./lasting.js";
import type { Awaiting } from "./loss.js";
import { randomHex } from "./random.js";
import { type Attempt, Retries } from "./retry.js";
import { Watches } from "./watches.js";

/** What every call takes. */
export interface CallOptions {
  /** Ends the call; it then fails with the signal's reason, and a change may have taken place. */
  readonly signal?: AbortSignal;
  /**
   * How long the call may take, with all attempts, in milliseconds. Default: the client's. It is tried until then; but a change that may
   * have taken place is given up after nine minutes, as the server knows requests for ten.
   */
  readonly timeoutMs?: number;
}

/** @internal What a connection can do that it need not. */
export interface Extras {
  readonly openStreams?: OpenStreams | undefined;
  readonly openWaits?: (closed: AbortSignal) => Awaiting | undefined;
  /** Tells the trace that a call is a part of, as `traceparent` of W3C Trace Context has it. */
  readonly traceparent?: (() => string | undefined) | undefined;
  /** Is told when the client is interrupted, and when it is connected again. */
  readonly onStateChange?: ((state: ClientState) => void) | undefined;
}

/** How long the question takes at most whether the server can be reached again. */
const probeMs = 5000;
/** What the API says of a method that changes nothing. */
const noSideEffects = 1 satisfies MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS;

/** @internal A Connection is what all handles of a client share: how calls travel, are tried again and end. */
export class Connection {
  readonly transport: Transport;
  /** How long a call may take that does not say. */
  readonly timeoutMs: number;
  readonly #traceparent: () => string | undefined;
  readonly #gathering: Gathering;
  readonly #closing = new AbortController();
  /** Begins the request ids of the client: no two clients have one in common. */
  readonly #prefix = `${randomHex(14)}.`;
  readonly #awaiting: Awaiting | undefined;
  #keeper: Keeper | undefined;
  #watches: Watches | undefined;
  readonly health: Health;
  readonly #retries: Retries;
  #requests = 0;

  constructor(transport: Transport, timeoutMs: number, extras: Extras = {}) {
    const { openStreams, openWaits, traceparent = () => undefined, onStateChange } = extras;
    this.transport = transport;
    this.health = new Health(this.#closing.signal, () => this.#probe(), onStateChange);
    this.#retries = new Retries(this.health);
    shared(this.#closing.signal);
    this.timeoutMs = timeoutMs;
    this.#traceparent = traceparent;
    this.#gathering = new Gathering(transport, this.#closing.signal, openStreams);
    this.#awaiting = openWaits?.(this.#closing.signal);
  }

  /** lasting is for something that goes on over failures; `worked` says that it is an earlier thing that goes on. */
  lasting(worked = false): Lasting {
    return new Lasting(this.health, worked);
  }

  /** probe asks the server for nothing, and returns why that failed. */
  async #probe(): Promise<FlotillaError | undefined> {
    try {
      await this.transport.unary(KVService.method.batch, this.closed, probeMs, undefined, create(BatchRequestSchema));
      return undefined;
    } catch (error) {
      return fromCall(error);
    }
  }

  /** requestId names a change, so that it takes effect once however often it is sent. */
  requestId(): string {
    this.#requests++;
    return this.#prefix + this.#requests.toString(36);
  }

  /** keeper keeps the client's leases alive. */
  get keeper(): Keeper {
    this.#keeper ??= new Keeper(this);
    return this.#keeper;
  }

  /** watches has the client's watches share streams. */
  get watches(): Watches {
    this.#watches ??= new Watches(this);
    return this.#watches;
  }

  /** awaiting waits for what may take long, where a transport can. */
  get awaiting(): Awaiting | undefined {
    return this.#awaiting;
  }

  /** closed ends with the client. */
  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  close(): void {
    this.#closing.abort(closed());
  }

  /** unary makes a call of its own, for what waits or is rare. */
  async unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    input: MessageInitShape<I>,
    options: CallOptions = {},
  ): Promise<MessageShape<O>> {
    const request = create(method.input, input);
    const traceparent = this.#traceparent();
    const header = traceparent === undefined ? undefined : { traceparent };
    const send = async (signal: AbortSignal, leftMs: number) => {
      const answer = await this.transport.unary(method, signal, leftMs, header, request);
      return answer.message;
    };
    const changes = method.idempotency !== noSideEffects;
    return this.#retry(options, { changes, make: send, check: () => void encoded(() => toBinary(method.input, request)) });
  }

  /** operate has an operation travel together with others that are made at the same time. */
  async operate(
    operation: Operation["operation"],
    bytes: number,
    options: CallOptions = {},
    changes = !reads(operation),
  ): Promise<OperationResult["result"]> {
    const traceParent = this.#traceparent() ?? "";
    return this.#retry(options, {
      changes,
      make: (signal, leftMs) => this.#gathering.add({ operation, traceParent }, bytes, signal, leftMs),
      check: () => void encoded(() => toBinary(OperationSchema, create(OperationSchema, { operation }))),
    });
  }

  /** call is unary for what waits for nothing: it travels together with others, as operate does. */
  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    input: MessageInitShape<I>,
    options: CallOptions = {},
  ): Promise<MessageShape<O>> {
    const value = encoded(() => anyPack(method.input, create(method.input, input)));
    const changes = method.idempotency !== noSideEffects;
    const result = await this.operate({ case: "call", value }, value.value.length, options, changes);
    const answer = result.case === "call" ? anyUnpack(result.value, method.output) : undefined;
    if (answer === undefined) {
      throw new Error(`the server answered ${method.name} with something else`);
    }
    return answer;
  }

  async #retry<T>(options: CallOptions, attempt: Attempt<T>): Promise<T> {
    const { timeoutMs = this.timeoutMs } = options;
    if (Number.isNaN(timeoutMs)) {
      throw invalid("must be a number of milliseconds", "timeoutMs");
    }
    const end = either(this.closed, options.signal);
    try {
      return await this.#retries.run(attempt, Math.min(timeoutMs, timerMaxMs), end.signal);
    } finally {
      end.leave();
    }
  }
}

/** reads tells whether an operation changes nothing. */
function reads({ case: kind, value }: Operation["operation"]): boolean {
  return kind === "get" || kind === "range" || (kind === "txn" && value.requestId === "");
}

/** No timer waits for longer. */
const timerMaxMs = 2 ** 31 - 1;

/** @internal encoded says what is wrong with a request that has no binary form, such as a count that is not whole. */
export function encoded<T>(encode: () => T): T {
  try {
    return encode();
  } catch (error) {
    throw invalid(`the request cannot be sent: ${error instanceof Error ? error.message : error}`, undefined, error);
  }
}
