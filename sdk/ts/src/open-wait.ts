import type { Any } from "@bufbuild/protobuf/wkt";
import { onAbort } from "./abort.js";
import { background } from "./time.js";

/** The limits for the unread responses of one wait. Beyond them, it is cheaper to let the server merge the changes. */
const unreadMax = 256;
const unreadBytesMax = 1 << 20;
/** How long a wait stays open without a reader. An abandoned iterator must not keep the process alive. */
const unreadMaxMs = 1000;

/**
 * @internal The reader's side of a wait on the shared stream. If it follows, the server may keep it open and send
 * further responses. A wait that ends while nobody reads drops its unread responses, so that the reader starts another
 * wait and gets the latest state.
 */
export class OpenWait {
  readonly follows: boolean;
  #cancel: (() => void) | undefined;
  #reader: { resolve(response: Any | true): void; reject(error: unknown): void } | undefined;
  #unread: Any[] = [];
  #unreadBytes = 0;
  #timer: ReturnType<typeof background> | undefined;

  constructor(follows: boolean) {
    this.follows = follows;
  }

  /** Whether the server will send another response without a new request. */
  get open(): boolean {
    return this.#cancel !== undefined;
  }

  /** Records that the wait was sent. */
  started(cancel: () => void): void {
    this.#cancel = cancel;
  }

  /** Resolves to the next response, or to true if that must be fetched separately. The signal cancels the wait. */
  next(signal: AbortSignal): Promise<Any | true> {
    const unread = this.takeUnread();
    if (unread !== undefined) {
      return Promise.resolve(unread);
    }
    clearTimeout(this.#timer);
    const leave = onAbort(signal, () => {
      this.#cancel?.();
      this.fail(signal.reason);
    });
    return new Promise<Any | true>((resolve, reject) => {
      this.#reader = { resolve, reject };
    }).finally(leave);
  }

  /** Returns the next response if it has already arrived. */
  takeUnread(): Any | undefined {
    const response = this.#unread.shift();
    this.#unreadBytes -= response?.value.length ?? 0;
    return response;
  }

  /** Receives a response. `more` is true if the wait stays open. */
  deliver(response: Any | true, more: boolean): void {
    const reader = this.#reader;
    this.#reader = undefined;
    reader?.resolve(response);
    if (!more) {
      this.#reset();
    } else if (response === true || this.#unread.length >= unreadMax || this.#unreadBytes > unreadBytesMax) {
      this.close();
    } else if (reader === undefined) {
      this.#unread.push(response);
      this.#unreadBytes += response.value.length;
    } else {
      this.#timer = background(() => this.close(), unreadMaxMs);
    }
  }

  /** Records that the server has rejected the wait, or that its stream has ended. */
  fail(error: unknown): void {
    this.#reader?.reject(error);
    this.#reader = undefined;
    this.#reset();
  }

  /** Cancels the wait if it is open. It can be started again. */
  close(): void {
    this.#cancel?.();
    this.#reset();
  }

  #reset(): void {
    clearTimeout(this.#timer);
    this.#cancel = undefined;
    this.#unread = [];
    this.#unreadBytes = 0;
  }
}
