import { create } from "@bufbuild/protobuf";
import type { Any } from "@bufbuild/protobuf/wkt";
import type { Transport } from "@connectrpc/connect";
import { anySignal } from "./abort.js";
import { FlotillaError, fromCall, fromMessage } from "./errors.js";
import { type AwaitRequest, AwaitRequestSchema, type WaitResult, WaitSchema, WaitService } from "./gen/flotilla/v1/wait_pb.js";
import { background, exponential } from "./time.js";

/** If there is no response within this time, a proxy may be buffering the stream. */
const bufferedAfterMs = 5000;
/** The initial and maximum time for which streams are then avoided. It doubles with each consecutive failure. */
const avoidedFirstMs = 1000;
const avoidedMaxMs = 600_000;
/** The maximum number of new waits in one message. */
const messageMax = 1000;

/** Waits for responses that may take a long time, without keeping the process alive. */
export interface WaitChannel {
  /**
   * Resolves to true when the response arrives, or to false if the channel is unavailable. Throws if the request is
   * rejected.
   */
  wait(query: Any, signal: AbortSignal): Promise<boolean>;
  /** How much longer the channel is unavailable. */
  readonly closedForMs?: number;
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

  async wait(query: Any, signal: AbortSignal): Promise<boolean> {
    if (this.#stream === undefined || this.#stream.over) {
      if (performance.now() < this.#avoidedUntil) {
        return false;
      }
      this.#stream = new Stream();
      void this.#stream.run(this.#transport, this.#closed).then((responded) => this.#onOutcome(responded));
    }
    await this.#stream.wait(query, signal);
    return true;
  }

  #onOutcome(responded: boolean): void {
    this.#failures = responded ? 0 : this.#failures + 1;
    if (!responded) {
      this.#avoidedUntil = performance.now() + exponential(avoidedFirstMs, avoidedMaxMs, this.#failures - 1);
    }
  }
}

/** A wait that has no response yet. */
interface Pending {
  resolve(): void;
  reject(error: unknown): void;
}

class Stream {
  /** Whether the stream has stopped accepting waits. */
  over = false;
  readonly #pending = new Map<bigint, Pending>();
  #lastId = 0n;
  #begun: { id: bigint; request: Any }[] = [];
  #ended: bigint[] = [];
  #wake: () => void = () => {};

  wait(request: Any, signal: AbortSignal): Promise<void> {
    const id = ++this.#lastId;
    return new Promise<void>((resolve, reject) => {
      const leave = () => {
        this.#pending.delete(id);
        this.#ended.push(id);
        this.#wake();
        reject(signal.reason);
      };
      const settled = () => signal.removeEventListener("abort", leave);
      this.#pending.set(id, {
        resolve: () => {
          settled();
          resolve();
        },
        reject: (error) => {
          settled();
          reject(error);
        },
      });
      signal.addEventListener("abort", leave, { once: true });
      this.#begun.push({ id, request });
      this.#wake();
    });
  }

  /** Runs the stream until it ends, and returns whether the server ever responded. */
  async run(transport: Transport, closed: AbortSignal): Promise<boolean> {
    const silent = new AbortController();
    const bufferedTimer = background(() => silent.abort(new Error("the server did not respond")), bufferedAfterMs);
    const end = anySignal(closed, silent.signal);
    let responded = false;
    let cause: unknown;
    try {
      const response = await transport.stream(WaitService.method.await, end.signal, undefined, undefined, this.#messages());
      for await (const { results } of response.message) {
        clearTimeout(bufferedTimer);
        responded = true;
        results.forEach((result) => {
          this.#complete(result);
        });
      }
    } catch (error) {
      cause = error;
    }
    clearTimeout(bufferedTimer);
    end.leave();
    this.over = true;
    this.#wake();
    const cut = cause === undefined ? FlotillaError.of("the stream has ended", { reason: "UNREACHABLE" }) : fromCall(cause);
    for (const one of this.#pending.values()) {
      one.reject(cut);
    }
    return responded;
  }

  #complete({ id, result }: WaitResult): void {
    const one = this.#pending.get(id);
    this.#pending.delete(id);
    if (result.case === "error") {
      one?.reject(fromMessage(result.value));
    } else {
      one?.resolve();
    }
    this.#wake(); // there may be nothing left to wait for
  }

  async *#messages(): AsyncGenerator<AwaitRequest> {
    yield create(AwaitRequestSchema); // gets an immediate response, which shows that streaming works
    while (!this.over) {
      if (this.#begun.length > 0 || this.#ended.length > 0) {
        const waits = this.#begun.splice(0, messageMax).map((one) => create(WaitSchema, one));
        const cancelIds = this.#begun.length === 0 ? this.#ended.splice(0) : []; // never cancel a wait before it is sent
        yield create(AwaitRequestSchema, { waits, cancelIds });
      } else if (this.#pending.size === 0) {
        this.over = true;
      } else {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
    }
  }
}
