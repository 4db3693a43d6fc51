import type { CallOptions } from "./call.js";
import type { FlotillaError } from "./errors.js";

/**
 * A resource that is held until it is lost or released, such as a lease, lock or leadership. `await using` releases
 * it at the end of the block.
 */
export abstract class Resource {
  readonly #ended = new AbortController();
  #lost: FlotillaError | undefined;

  /**
   * Aborts when the resource is released or lost, before its TTL lets another client acquire it. Pass it to work
   * that must stop at that point: `fetch(url, { signal: lock.signal })`.
   */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** Why the resource was lost, or `undefined` if it is still held or was released. */
  get lost(): FlotillaError | undefined {
    return this.#lost;
  }

  /** @internal */
  end(lost?: FlotillaError): void {
    if (!this.#ended.signal.aborted) {
      this.#lost = lost;
      this.#ended.abort(lost ?? new DOMException("the resource was released", "AbortError"));
    }
  }

  /** Releases the resource. If the call fails, the resource is freed when its TTL expires. Further calls do nothing. */
  abstract release(options?: CallOptions): Promise<void>;

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}
