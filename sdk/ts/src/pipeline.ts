import { create } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import { FlotillaError, fromCall } from "./errors.js";
import type { Line, Streams } from "./gathering.js";
import {
  KVService,
  type Operation,
  type OperationResult,
  OperationSchema,
  type PipelineRequest,
  PipelineRequestSchema,
} from "./gen/flotilla/v1/kv_pb.js";
import type { Waiting } from "./waiting.js";

/** How long an idle stream stays open. An open stream keeps the process alive. */
const restMs = 50;
/** If there is no response within this time, a proxy may be buffering the stream. */
const heldBackMs = 500;
/** The initial and maximum time for which streams are then avoided. It doubles with each consecutive failure. */
const avoidedFirstMs = 1000;
const avoidedMaxMs = 600_000;
/** The maximum number of operations in flight on a stream. */
const flyingMax = 8000;

/**
 * Sends operations over one stream. Each response arrives as soon as it is ready, independently of the rest of its
 * batch. While one message is being sent, operations accumulate for the next.
 */
export class Pipelines implements Streams {
  readonly #transport: Transport;
  readonly #closed: AbortSignal;
  readonly #line: Line;
  #stream: Pipeline | undefined;
  #avoidedUntil = 0;
  /** The number of consecutive streams that got no response. */
  #unanswered = 0;

  constructor(transport: Transport, closed: AbortSignal, line: Line) {
    this.#transport = transport;
    this.#closed = closed;
    this.#line = line;
  }

  carry(): boolean {
    if (this.#stream?.wake()) {
      return true;
    }
    if (performance.now() < this.#avoidedUntil || this.#closed.aborted) {
      return false;
    }
    this.#stream = new Pipeline(this.#line, (answers) => this.#learn(answers));
    void this.#stream.run(this.#transport, this.#closed);
    return true;
  }

  #learn(answers: boolean): void {
    this.#unanswered = answers ? 0 : this.#unanswered + 1;
    if (!answers) {
      this.#avoidedUntil = performance.now() + Math.min(avoidedFirstMs * 2 ** (this.#unanswered - 1), avoidedMaxMs);
    }
  }
}

/** One pipeline stream, which closes when it is idle. */
class Pipeline {
  readonly #line: Line;
  /** Called once, with whether the server responded. */
  #learn: ((answers: boolean) => void) | undefined;
  readonly #flying = new Map<bigint, Waiting>();
  #lastId = 0n;
  /** Whether the stream has stopped accepting operations. */
  #ending = false;
  #wake: (() => void) | undefined;

  constructor(line: Line, learn: (answers: boolean) => void) {
    this.#line = line;
    this.#learn = learn;
  }

  /** Wakes the stream to send the backlog. Returns false if it no longer accepts operations. */
  wake(): boolean {
    this.#wake?.();
    return !this.#ending;
  }

  async run(transport: Transport, closed: AbortSignal): Promise<void> {
    const heldBack = setTimeout(() => {
      this.#tell(false);
      this.#end(); // a buffering proxy forwards the stream once it is complete
      this.#line.plan();
    }, heldBackMs);
    let cause: unknown;
    try {
      const response = await transport.stream(KVService.method.pipeline, closed, undefined, undefined, this.#messages());
      for await (const { results } of response.message) {
        clearTimeout(heldBack);
        this.#tell(true);
        this.#land(results);
      }
    } catch (error) {
      cause = error;
    }
    clearTimeout(heldBack);
    this.#tell(false);
    this.#end();
    // The calls are retried, which reveals the actual error.
    const cut = FlotillaError.of("the connection was lost", {
      reason: "UNREACHABLE",
      outcomeUnknown: cause === undefined || fromCall(cause).outcomeUnknown,
      cause,
    });
    for (const one of this.#flying.values()) {
      one.fail(cut);
    }
    this.#line.plan();
  }

  #tell(answers: boolean): void {
    this.#learn?.(answers);
    this.#learn = undefined;
  }

  #end(): void {
    this.#ending = true;
    this.#wake?.();
  }

  /** Yields the request messages. Each contains the operations that arrived while the previous message was being sent. */
  async *#messages(): AsyncGenerator<PipelineRequest> {
    for (let rested = false; !this.#ending; ) {
      const taken = this.#flying.size < flyingMax ? this.#line.take() : [];
      if (taken.length > 0) {
        yield create(PipelineRequestSchema, { operations: taken.map((one) => this.#fly(one)) });
      } else if (rested) {
        this.#ending = true;
      } else {
        rested = await this.#rest();
        await new Promise((resolve) => setImmediate(resolve)); // let other responses trigger their follow-up calls
      }
    }
  }

  /** Waits for a wake-up. Returns true if the idle timeout expired first. */
  #rest(): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (rested: boolean) => {
        clearTimeout(timer);
        this.#wake = undefined;
        resolve(rested);
      };
      const timer = this.#flying.size === 0 ? setTimeout(end, restMs, true) : undefined;
      this.#wake = () => end(false);
    });
  }

  #fly(one: Waiting): Operation {
    const id = ++this.#lastId;
    this.#flying.set(id, one);
    return create(OperationSchema, { id, ...one.call });
  }

  #land(results: readonly OperationResult[]): void {
    for (const result of results) {
      this.#flying.get(result.id)?.answer(result);
      this.#flying.delete(result.id);
    }
    this.#wake?.(); // the stream may now have capacity, or be idle
  }
}
