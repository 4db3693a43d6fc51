import { create } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import { invalid } from "./errors.js";
import { BatchRequestSchema, KVService, type OperationResult, OperationSchema } from "./gen/flotilla/v1/kv_pb.js";
import { type Call, PendingOperation } from "./pending-operation.js";

/** The server's request limits, with a margin for overhead. */
const operationsMax = 1000;
const bytesMax = 3 << 20;
/** The maximum number of requests in flight. Further operations accumulate until a response arrives. */
const requestsMax = 8;

/** Sends operations over bidirectional streams, if the transport supports them. */
export interface Streams {
  /** Starts sending the backlog. Returns false if no stream is available, or worth opening for a call that is `alone`. */
  flush(alone: boolean): boolean;
}

/** The operations that are waiting to be sent. */
export interface Backlog {
  /** Removes and returns the next batch. */
  take(): PendingOperation[];
  /** Schedules sending of the remaining operations. */
  schedule(): void;
}

export type OpenStreams = (transport: Transport, closed: AbortSignal, backlog: Backlog) => Streams;

/**
 * Batches the operations of one tick, so that a hundred concurrent calls cost little more than one. They are sent
 * on a stream if one is available, and in a request otherwise.
 */
export class Batcher implements Backlog {
  readonly #transport: Transport;
  readonly #closed: AbortSignal;
  readonly #streams: Streams | undefined;
  #waiting: PendingOperation[] = [];
  #scheduled = false;
  #requests = 0;

  constructor(transport: Transport, closed: AbortSignal, openStreams?: OpenStreams) {
    this.#transport = transport;
    this.#closed = closed;
    this.#streams = openStreams?.(transport, closed, this);
  }

  add(operation: Call, bytes: number, signal: AbortSignal, leftMs: number): Promise<OperationResult["result"]> {
    const one = new PendingOperation(operation, bytes, leftMs, signal === this.#closed ? undefined : signal);
    this.#waiting.push(one);
    this.schedule();
    return one.promise;
  }

  schedule(): void {
    if (this.#scheduled || this.#waiting.length === 0) {
      return;
    }
    this.#scheduled = true;
    // Test runners' fake timers stop queueMicrotask.
    void Promise.resolve().then(() => {
      this.#scheduled = false;
      const alone = this.#waiting.length === 1 && this.#requests === 0;
      if (!this.#streams?.flush(alone) && this.#requests < requestsMax) {
        void this.#send();
        this.schedule(); // for operations that did not fit in this request
      }
    });
  }

  take(): PendingOperation[] {
    let count = 0;
    for (let bytes = 0; count < this.#waiting.length && count < operationsMax; count++) {
      bytes += this.#waiting[count]?.bytes ?? 0;
      if (bytes > bytesMax && count > 0) {
        break;
      }
    }
    const taken = this.#waiting.splice(0, count).filter((one) => !one.over);
    for (const one of taken) {
      one.sent = true;
    }
    return taken;
  }

  async #send(sent = this.take()): Promise<void> {
    if (sent.length === 0) {
      return;
    }
    this.#requests++;
    try {
      const operations = sent.map((one, i) => create(OperationSchema, { id: BigInt(i), ...one.call }));
      const leftMs = sent.reduce((most, one) => Math.max(most, one.leftMs), 0);
      const request = create(BatchRequestSchema, { operations });
      const response = await this.#transport.unary(KVService.method.batch, this.#closed, leftMs, undefined, request);
      sent.forEach((one, i) => {
        one.complete(response.message.results[i]);
      });
    } catch (error) {
      for (const one of sent) {
        if (!cannotEncodeCall(error)) {
          one.fail(error);
        } else if (sent.length === 1) {
          one.fail(invalid(String(error)));
        } else if (!one.over) {
          await this.#send([one]); // the error does not say which operations caused it
        }
      }
    } finally {
      this.#requests--;
      this.schedule();
    }
  }
}

/** @internal Reports whether a custom JSON transport did not send a batch, because it cannot encode a call's `Any`. */
export function cannotEncodeCall(error: unknown): boolean {
  return error instanceof Error && error.message.includes("cannot encode message google.protobuf.Any to JSON");
}
