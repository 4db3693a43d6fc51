import { Code, ConnectError, type Interceptor, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { type Client, type ClientOptions, createClient, type FailureReason } from "@flotilla/client";
import { ErrorInfoSchema, Reason } from "../dist/gen/flotilla/v1/error_pb.js";
import type { Account } from "./server.js";
import { patienceMs } from "./timing.js";

type Refusal = Extract<FailureReason, keyof typeof Reason>;

/** A Gate provides a client whose transport can reject calls with a chosen server error, and counts the calls by method. */
export class Gate {
  readonly client: Client;
  /** The number of rejected calls, by method. */
  readonly refused = new Map<string, number>();
  /** The number of calls that got a response, by method. */
  readonly answered = new Map<string, number>();
  /** The methods for which a long poll got a response. */
  readonly longPolled = new Set<string>();
  #reason: Refusal | undefined;
  #methods: readonly string[] | undefined;
  #closed = new AbortController();
  #wake = () => {};

  constructor(node: Account, options: Pick<ClientOptions, "onStateChange"> = {}) {
    const authorize: Interceptor = (next) => (request) => {
      request.header.set("Authorization", `Bearer ${node.apiKey}`);
      return next(request);
    };
    const { unary, stream } = createConnectTransport({ baseUrl: node.url, httpVersion: "2", interceptors: [authorize] });
    const transport: Transport = {
      unary: async (method, signal, timeoutMs, header, input, ...rest) => {
        const response = await this.#pass(method.name, signal, (either) => unary(method, either, timeoutMs, header, input, ...rest));
        if ((input as { wait?: unknown }).wait !== undefined) {
          this.longPolled.add(method.name);
        }
        return response;
      },
      stream: (method, signal, ...rest) =>
        this.#pass(method.name, signal, async (either) => {
          const response = await stream(method, either, ...rest);
          return { ...response, message: this.#heard(method.name, response.message) };
        }),
    };
    this.client = createClient({ transport, timeoutMs: patienceMs, ...options });
  }

  /** Rejects all calls, or calls to the given methods, including calls in flight. */
  refuse(reason: Refusal, methods?: readonly string[]): void {
    this.#methods = methods;
    this.refused.clear();
    this.#reason = reason;
    this.#closed.abort();
  }

  open(): void {
    this.#reason = undefined;
    this.#closed = new AbortController();
  }

  /** Waits until `count` calls of a method have been rejected. Pass `answered` as `calls` to count successful calls instead. */
  async until(method: string, count: number, calls = this.refused): Promise<void> {
    while ((calls.get(method) ?? 0) < count) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  async #pass<T>(method: string, signal: AbortSignal | undefined, call: (signal: AbortSignal) => Promise<T>): Promise<T> {
    try {
      if (this.#methods?.includes(method) === false) {
        return await call(signal ?? new AbortController().signal);
      }
      this.#closed.signal.throwIfAborted();
      const answer = await call(AbortSignal.any([this.#closed.signal, ...(signal ? [signal] : [])]));
      this.#count(this.answered, method);
      return answer;
    } catch (error) {
      throw this.#told(method, error);
    }
  }

  async *#heard<T>(method: string, messages: AsyncIterable<T>): AsyncGenerator<T> {
    try {
      yield* messages;
    } catch (error) {
      throw this.#told(method, error);
    }
  }

  #count(calls: Map<string, number>, method: string): void {
    calls.set(method, (calls.get(method) ?? 0) + 1);
    this.#wake();
  }

  #told(method: string, error: unknown): unknown {
    if (this.#reason === undefined || this.#methods?.includes(method) === false) {
      return error;
    }
    this.#count(this.refused, method);
    const value = { reason: Reason[this.#reason], domain: "flotilla" };
    return new ConnectError(`refused for the test: ${this.#reason}`, Code.FailedPrecondition, undefined, [
      { desc: ErrorInfoSchema, value },
    ]);
  }
}
