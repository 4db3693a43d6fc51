import { create } from "@bufbuild/protobuf";
import type { Any } from "@bufbuild/protobuf/wkt";
import type { Transport } from "@connectrpc/connect";
import { anySignal, onAbort } from "./abort.js";
import { FlotillaError, fromCall, fromMessage } from "./errors.js";
import { type AwaitRequest, AwaitRequestSchema, type WaitResult, WaitSchema, WaitService } from "./gen/flotilla/v1/wait_pb.js";
import { OpenWait } from "./open-wait.js";
import { after, background, exponential } from "./time.js";

/** If there is no response within this time, a proxy may be buffering the stream. */
const bufferedAfterMs = 5000;
/** The initial and maximum time for which streams are then avoided. It doubles with each consecutive failure. */
const avoidedFirstMs = 1000;
const avoidedMaxMs = 60_000;
/** The heartbeat interval, which keeps proxies from closing the stream. A stream that misses a heartbeat is replaced. */
const heartbeatMs = 10_000;
/** How long a canceled receive waits for the server to say whether it was too late. */
const outcomeMs = 1000;
/** The maximum number of new waits in one message. */
const messageMax = 1000;

/** Waits for responses that may take a long time. */
export interface WaitChannel {
  /**
   * Resolves to the response, to true if that must be fetched separately, or to false if the channel is unavailable.
   * Throws if the request is rejected. If `followed` is still open, it resolves to that wait's next response instead.
   */
  wait(query: Any, signal: AbortSignal, traceParent?: string, followed?: OpenWait): Promise<Any | boolean>;
  /**
   * Sends a receive as a wait. The signal makes the server respond at once. Resolves to the response, to true if the
   * receive may have been applied and must be repeated, or to false if the channel is unavailable.
   */
  park?(receive: Any, signal: AbortSignal, traceParent?: string): Promise<Any | boolean>;
  /** How much longer the channel is unavailable. */
  readonly closedForMs?: number;
  /** Reports whether the last stream worked. If not, it tests another in the background when that is due. */
  works?(): boolean;
}

/** Multiplexes a client's waits over one stream, which stays open while any wait is pending. */
export class Waits implements WaitChannel {
  readonly #transport: Transport;
  readonly #closed: AbortSignal;
  #stream: Stream | undefined;
  #avoidedUntil = 0;
  /** The number of consecutive streams that got no response. */
  #failures = 0;

  constructor(transport: Transport, closed: AbortSignal) {
    this.#transport = transport;
    this.#closed = closed;
  }

  get closedForMs(): number {
    return Math.max(0, this.#avoidedUntil - performance.now());
  }

  works(): boolean {
    if (this.#failures > 0) {
      this.#open();
    }
    return this.#failures === 0;
  }

  async wait(query: Any, signal: AbortSignal, traceParent = "", wait = new OpenWait(false)): Promise<Any | boolean> {
    signal.throwIfAborted();
    if (!wait.open) {
      this.#open()?.start(query, traceParent, wait);
    }
    return wait.open && wait.next(signal);
  }

  async park(receive: Any, signal: AbortSignal, traceParent = ""): Promise<Any | boolean> {
    const stream = this.works() ? this.#open() : undefined;
    if (stream === undefined) {
      return false;
    }
    const wait = new OpenWait(false);
    const id = stream.start(receive, traceParent, wait);
    const late = new AbortController();
    let timer: ReturnType<typeof after> | undefined;
    const leave = onAbort(signal, () => {
      stream.interrupt(id);
      timer = after(() => late.abort(), outcomeMs);
    });
    try {
      return await wait.next(late.signal);
    } catch {
      return true;
    } finally {
      leave();
      clearTimeout(timer);
    }
  }

  #open(): Stream | undefined {
    if (this.#stream === undefined || this.#stream.over) {
      if (performance.now() < this.#avoidedUntil) {
        return undefined;
      }
      this.#stream = new Stream();
      void this.#stream.run(this.#transport, this.#closed, (responded) => this.#onOutcome(responded));
    }
    return this.#stream;
  }

  #onOutcome(responded: boolean): void {
    this.#failures = responded ? 0 : this.#failures + 1;
    if (!responded) {
      this.#avoidedUntil = performance.now() + exponential(avoidedFirstMs, avoidedMaxMs, this.#failures - 1);
    }
  }
}

class Stream {
  /** Whether the stream has stopped accepting waits. */
  over = false;
  readonly #pending = new Map<bigint, OpenWait>();
  #lastId = 0n;
  #begun: { id: bigint; request: Any; traceParent: string; follow: boolean }[] = [];
  #responded = false;
  #heartbeatDue = false;
  #ended: bigint[] = [];
  #wake: () => void = () => {};

  start(request: Any, traceParent: string, wait: OpenWait): bigint {
    const id = ++this.#lastId;
    wait.started(() => {
      this.#pending.delete(id);
      this.interrupt(id);
    });
    this.#pending.set(id, wait);
    this.#begun.push({ id, request, traceParent, follow: wait.follows });
    this.#wake();
    return id;
  }

  /** Cancels a wait at the server, but still accepts its result. */
  interrupt(id: bigint): void {
    this.#ended.push(id);
    this.#wake();
  }

  /** Runs the stream until it ends. It calls `onOutcome` at the first response, or at the end if there was none. */
  async run(transport: Transport, closed: AbortSignal, onOutcome: (responded: boolean) => void): Promise<void> {
    const silent = new AbortController();
    const giveUp = () => silent.abort(new Error("the server did not respond"));
    const beat = () => {
      this.#heartbeatDue = true;
      this.#wake();
      timer = background(giveUp, heartbeatMs);
    };
    let timer = background(giveUp, bufferedAfterMs);
    const end = anySignal(closed, silent.signal);
    let cause: unknown;
    try {
      const response = await transport.stream(WaitService.method.await, end.signal, undefined, undefined, this.#messages());
      for await (const { results } of response.message) {
        clearTimeout(timer);
        timer = background(beat, heartbeatMs);
        if (!this.#responded) {
          this.#responded = true;
          this.#wake();
          onOutcome(true);
        }
        results.forEach((result) => {
          this.#complete(result);
        });
      }
    } catch (error) {
      cause = error;
    }
    clearTimeout(timer);
    end.leave();
    this.over = true;
    this.#wake();
    if (!this.#responded) {
      onOutcome(false);
    }
    const cut = cause === undefined ? FlotillaError.of("the stream has ended", { reason: "UNREACHABLE" }) : fromCall(cause);
    for (const one of this.#pending.values()) {
      one.fail(cut);
    }
  }

  #complete({ id, result, more }: WaitResult): void {
    const one = this.#pending.get(id);
    if (!more || result.case === "error") {
      this.#pending.delete(id);
      this.#wake(); // there may be nothing left to wait for
    }
    if (result.case === "error") {
      one?.fail(fromMessage(result.value));
    } else {
      one?.deliver(result.case === "answer" ? result.value : true, more);
    }
  }

  async *#messages(): AsyncGenerator<AwaitRequest> {
    yield create(AwaitRequestSchema); // gets an immediate response, which shows that streaming works
    while (!this.over) {
      if (this.#begun.length > 0 || this.#ended.length > 0) {
        const waits = this.#begun.splice(0, messageMax).map((one) => create(WaitSchema, one));
        const cancelIds = this.#begun.length === 0 ? this.#ended.splice(0) : []; // never cancel a wait before it is sent
        yield create(AwaitRequestSchema, { waits, cancelIds });
      } else if (this.#pending.size === 0 && this.#responded) {
        this.over = true;
      } else if (this.#heartbeatDue) {
        this.#heartbeatDue = false;
        yield create(AwaitRequestSchema);
      } else {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
    }
  }
}
