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
import { WaitService } from "./gen/flotilla/v1/wait_pb.js";
import type { PendingOperation } from "./pending-operation.js";
import { exponential } from "./time.js";

/** How long an idle stream stays open. An open stream keeps the process alive. */
const idleMs = 50;
/** If there is no response within this time, a proxy may be buffering the stream. */
const bufferedAfterMs = 500;
/** The initial and maximum time for which streams are then avoided. It doubles with each consecutive failure. */
const avoidedFirstMs = 1000;
const avoidedMaxMs = 600_000;
/** How often streams are tested while single calls cannot use them. */
const probeEveryMs = 10_000;
/** The number of single calls in quick succession that are sent as requests. Later ones use a stream, which costs half as much. */
const requestsInRowMax = 8;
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
  /** Whether the network is known to carry streams. A single call does not risk the delay of a buffering proxy. */
  #works = false;
  #nextProbeAt = 0;
  /** The number of single calls in quick succession, and the time of the last. */
  #inRow = 0;
  #aloneAt = 0;

  constructor(transport: Transport, closed: AbortSignal, backlog: Backlog) {
    this.#transport = transport;
    this.#closed = closed;
    this.#backlog = backlog;
  }

  flush(alone: boolean): boolean {
    if (this.#stream?.wake()) {
      return true;
    }
    if (performance.now() < this.#avoidedUntil || this.#closed.aborted || (alone && !this.#suitsSingleCall())) {
      return false;
    }
    this.#inRow = 0; // if the stream fails, a request reveals the error
    this.#stream = new Pipeline(this.#backlog, (responded) => this.#onOutcome(responded));
    void this.#stream.run(this.#transport, this.#closed);
    return true;
  }

  #suitsSingleCall(): boolean {
    const now = performance.now();
    this.#inRow = now - this.#aloneAt < idleMs ? this.#inRow + 1 : 1;
    this.#aloneAt = now;
    if (this.#inRow <= requestsInRowMax) {
      return false;
    }
    if (!this.#works && now >= this.#nextProbeAt) {
      this.#nextProbeAt = now + probeEveryMs;
      void this.#probe();
    }
    return this.#works;
  }

  /** Tests whether streams work, with the one method that responds to an empty message. */
  async #probe(): Promise<void> {
    const done = Promise.withResolvers<void>();
    async function* messages() {
      yield {};
      await done.promise; // a buffering proxy would forward a complete stream
    }
    try {
      const response = await this.#transport.stream(WaitService.method.await, this.#closed, bufferedAfterMs, undefined, messages());
      for await (const _ of response.message) {
        this.#works = true;
        done.resolve();
      }
    } catch {
      done.resolve(); // the calls themselves report any error
    }
  }

  #onOutcome(responded: boolean): void {
    this.#works = responded;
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
