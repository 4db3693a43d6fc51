import { fromMessage, timeout } from "./errors.js";
import type { Operation, OperationResult } from "./gen/flotilla/v1/kv_pb.js";

/** The size of an operation, excluding its keys and values. */
const overheadBytes = 64;

/** An operation and its trace context. */
export type Call = Pick<Operation, "operation" | "traceParent">;

/** An operation that is pending until it gets a response, times out or is canceled. */
export class PendingOperation {
  readonly call: Call;
  readonly bytes: number;
  readonly leftMs: number;
  readonly promise: Promise<OperationResult["result"]>;
  #resolve: (result: OperationResult["result"]) => void = () => {};
  #reject: (error: unknown) => void = () => {};
  /** Whether the operation was sent, and may therefore have been applied. */
  sent = false;
  #over = false;
  readonly #signal: AbortSignal | undefined;
  readonly #timer: ReturnType<typeof setTimeout>;
  readonly #leave = () => this.fail(this.#signal?.reason);

  constructor(call: Call, bytes: number, leftMs: number, signal: AbortSignal | undefined) {
    this.call = call;
    this.bytes = bytes + overheadBytes;
    this.leftMs = leftMs;
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.#timer = setTimeout(() => this.fail(timeout(undefined, this.sent)), leftMs);
    this.#signal = signal;
    signal?.addEventListener("abort", this.#leave, { once: true });
  }

  /** Whether the caller has stopped waiting. */
  get over(): boolean {
    return this.#over;
  }

  complete(response: OperationResult | undefined): void {
    const result = response?.result;
    if (result?.case === undefined) {
      this.fail(new Error("the server returned no result for an operation"));
    } else if (result.case === "error") {
      this.fail(fromMessage(result.value));
    } else {
      this.#end();
      this.#resolve(result);
    }
  }

  fail(error: unknown): void {
    this.#end();
    this.#reject(error);
  }

  #end(): void {
    this.#over = true;
    clearTimeout(this.#timer);
    this.#signal?.removeEventListener("abort", this.#leave);
  }
}
