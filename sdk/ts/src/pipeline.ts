import { create } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import type { Backlog, Streams } from "./batcher.js";
import { FlotillaError, fromCall } from "./errors.js";
import {
  KVService,
  type Operation,
  type OperationResult,
  OperationSchema,
  type PipelineRequest,
  PipelineRequestSchema,
} from "./gen/flotilla/v1/kv_pb.js";
import type { PendingOperation } from "./pending-operation.js";
import { exponential } from "./time.js";

/** How long an idle stream stays open. An open stream keeps the process alive. */
const idleMs = 50;
/** If there is no response within this time, a proxy may be buffering the stream. */
const bufferedAfterMs = 500;
/** The initial and maximum time for which streams are then avoided. It doubles with each consecutive failure. */
const avoidedFirstMs = 1000;
const avoidedMaxMs = 600_000;
/** The maximum number of operations in flight on a stream. */
const inFlightMax = 8000;

/**
 * Sends operations over one stream. Each response arrives as soon as it is ready, independently of the rest of its
 * batch. While one message is being sent, operations accumulate for the next.
 */
export class Pipelines implements Streams {
  readonly #transport: Transport;
  readonly #closed: AbortSignal;
  readonly #backlog: Backlog;
  #stream: Pipeline | undefined;
  #avoidedUntil = 0;
  /** The number of consecutive streams that got no response. */
  #failures = 0;

  constructor(transport: Transport, closed: AbortSignal, backlog: Backlog) {
    this.#transport = transport;
    this.#closed = closed;
    this.#backlog = backlog;
  }

  flush(): boolean {
    if (this.#stream?.wake()) {
      return true;
    }
    if (performance.now() < this.#avoidedUntil || this.#closed.aborted) {
      return false;
    }
    this.#stream = new Pipeline(this.#backlog, (responded) => this.#onOutcome(responded));
    void this.#stream.run(this.#transport, this.#closed);
    return true;
  }

  #onOutcome(responded: boolean): void {
    this.#failures = responded ? 0 : this.#failures + 1;
    if (!responded) {
      this.#avoidedUntil = performance.now() + exponential(avoidedFirstMs, avoidedMaxMs, this.#failures - 1);
    }
  }
}

/** One pipeline stream, which closes when it is idle. */
class Pipeline {
  readonly #backlog: Backlog;
  /** Called once, with whether the server responded. */
  #onOutcome: ((responded: boolean) => void) | undefined;
  readonly #inFlight = new Map<bigint, PendingOperation>();
  #lastId = 0n;
  /** Whether the stream has stopped accepting operations. */
  #ending = false;
  #wake: (() => void) | undefined;

  constructor(backlog: Backlog, onOutcome: (responded: boolean) => void) {
    this.#backlog = backlog;
    this.#onOutcome = onOutcome;
  }

  /** Wakes the stream to send the backlog. Returns false if it no longer accepts operations. */
  wake(): boolean {
    this.#wake?.();
    return !this.#ending;
  }

  async run(transport: Transport, closed: AbortSignal): Promise<void> {
    const bufferedTimer = setTimeout(() => {
      this.#report(false);
      this.#end(); // a buffering proxy forwards the stream once it is complete
      this.#backlog.schedule();
    }, bufferedAfterMs);
    let cause: unknown;
    try {
      const response = await transport.stream(KVService.method.pipeline, closed, undefined, undefined, this.#messages());
      for await (const { results } of response.message) {
        clearTimeout(bufferedTimer);
        this.#report(true);
        this.#complete(results);
      }
    } catch (error) {
      cause = error;
    }
    clearTimeout(bufferedTimer);
    this.#report(false);
    this.#end();
    // The calls are retried, which reveals the actual error.
    const cut = FlotillaError.of("the connection was lost", {
      reason: "UNREACHABLE",
      outcomeUnknown: cause === undefined || fromCall(cause).outcomeUnknown,
      cause,
    });
    for (const one of this.#inFlight.values()) {
      one.fail(cut);
    }
    this.#backlog.schedule();
  }

  #report(responded: boolean): void {
    this.#onOutcome?.(responded);
    this.#onOutcome = undefined;
  }

  #end(): void {
    this.#ending = true;
    this.#wake?.();
  }

  /** Yields the request messages. Each contains the operations that arrived while the previous message was being sent. */
  async *#messages(): AsyncGenerator<PipelineRequest> {
    for (let idle = false; !this.#ending;) {
      const taken = this.#inFlight.size < inFlightMax ? this.#backlog.take() : [];
      if (taken.length > 0) {
        yield create(PipelineRequestSchema, { operations: taken.map((one) => this.#track(one)) });
      } else if (idle) {
        this.#ending = true;
      } else {
        idle = await this.#waitForWork();
        await new Promise((resolve) => setImmediate(resolve)); // let other responses trigger their follow-up calls
      }
    }
  }

  /** Waits for a wake-up. Returns true if the idle timeout expired first. */
  #waitForWork(): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (idle: boolean) => {
        clearTimeout(timer);
        this.#wake = undefined;
        resolve(idle);
      };
      const timer = this.#inFlight.size === 0 ? setTimeout(end, idleMs, true) : undefined;
      this.#wake = () => end(false);
    });
  }

  #track(one: PendingOperation): Operation {
    const id = ++this.#lastId;
    this.#inFlight.set(id, one);
    return create(OperationSchema, { id, ...one.call });
  }

  #complete(results: readonly OperationResult[]): void {
    for (const result of results) {
      this.#inFlight.get(result.id)?.complete(result);
      this.#inFlight.delete(result.id);
    }
    this.#wake?.(); // the stream may now have capacity, or be idle
  }
}
