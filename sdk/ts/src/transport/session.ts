import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants, type SecureClientSessionOptions } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { FlotillaError } from "../errors.js";
import { background } from "../time.js";

/** A connection that has been silent for this long is pinged: while it has streams, and before it gets a new one. */
const quietMs = 10_000;
/** The same while it has streams, if the client can fail over to another node. */
const quietWithOthersMs = 2000;
const pingTimeoutMs = 5000;
const connectTimeoutMs = 10_000;
/** A connection without streams is closed after this long. */
const idleMs = 15 * 60_000;
/** The same after its client is closed, and the time after which any remaining streams are then ended. */
const closingIdleMs = 100;
const closingMs = 5000;

/**
 * One HTTP/2 connection, which closes itself when the server stops responding to pings.
 *
 * It replaces `Http2SessionManager` of @connectrpc/connect-node, which cancels the timeout of a ping when the
 * last stream closes. All later requests then wait for that ping forever. This happens when a frozen process
 * resumes and its overdue timers fire together.
 */
export class Session {
  /** Why the connection failed, if it did. */
  failure: unknown;
  readonly #connection: ClientHttp2Session;
  readonly #quietMs: number;
  /** The handshake or ping that new requests wait for. */
  #pending: PromiseWithResolvers<void> | undefined;
  #connected = false;
  #closing = false;
  #idleMs = idleMs;
  /** The number of open streams and waiting requests. They keep the process alive. */
  #users = 0;
  /** When the server last sent something, by the wall clock: the monotonic clock stops while a machine is suspended. */
  #heardAt = Date.now();
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(authority: string, options?: SecureClientSessionOptions, hasOthers = false) {
    this.#quietMs = hasOthers ? quietWithOthersMs : quietMs;
    this.#connection = connect(authority, options)
      .on("connect", () => {
        this.#connected = true;
        this.#confirm();
      })
      .on("error", (error) => {
        this.failure ??= error;
      })
      .on("goaway", () => this.#plan())
      .on("close", () => {
        clearTimeout(this.#timer);
        this.#pending?.resolve();
      });
    this.#expect(connectTimeoutMs, () => notSent(`no connection within ${connectTimeoutMs / 1000} s`));
  }

  /** Whether the connection accepts no more streams. */
  get closed(): boolean {
    return this.#connection.closed || this.#connection.destroyed;
  }

  /**
   * Starts a stream. Returns undefined if an established connection turns out to be closed, and throws if
   * connecting fails.
   */
  async open(...request: Parameters<ClientHttp2Session["request"]>): Promise<ClientHttp2Stream | undefined> {
    const fresh = !this.#connected;
    this.#use(1);
    try {
      this.#pingIfQuiet(quietMs);
      await this.#pending?.promise;
      if (this.closed) {
        if (fresh) {
          throw this.failure ?? notSent("the connection was closed");
        }
        return undefined;
      }
      const stream = this.#connection.request(...request);
      this.#use(1);
      return stream.once("response", () => this.heard()).once("close", () => this.#use(-1));
    } finally {
      this.#use(-1);
    }
  }

  /** Closes the connection once it is idle. A stream that missed its cancellation cannot keep the process alive for long. */
  close(): void {
    if (!this.#closing) {
      this.#closing = true;
      background(() => this.#connection.destroy(), closingMs);
      this.#plan();
    }
  }

  /** Like `close`, but lets long calls finish. */
  closeWhenIdle(): void {
    this.#idleMs = closingIdleMs;
    this.#plan();
  }

  /** Records that the server has sent data. */
  heard(): void {
    this.#heardAt = Date.now();
  }

  #use(change: 1 | -1): void {
    this.#users += change;
    if (this.#users === 0) {
      this.#connection.unref();
      this.#plan();
    } else if (this.#users === 1 && change === 1) {
      this.#connection.ref();
      this.#plan();
    }
  }

  /** Sets the timer for the next ping or the idle timeout. It never replaces the timeout of a handshake or a ping. */
  #plan(): void {
    if (this.#pending !== undefined || this.#connection.destroyed) {
      return;
    }
    clearTimeout(this.#timer);
    if (this.#users === 0) {
      // After GOAWAY, Node waits for the server to close the socket.
      this.#timer = background(() => this.#connection.destroy(), this.closed ? 0 : this.#closing ? closingIdleMs : this.#idleMs);
      return;
    }
    const check = () => {
      this.#pingIfQuiet(this.#quietMs);
      this.#plan();
    };
    this.#timer = background(check, Math.max(0, this.#quietMs - this.#silentMs));
  }

  /** The clock may have been set back. */
  get #silentMs(): number {
    return Math.abs(Date.now() - this.#heardAt);
  }

  #pingIfQuiet(forMs: number): void {
    if (this.#pending !== undefined || this.#connection.destroyed || this.#silentMs < forMs) {
      return;
    }
    if (this.closed) {
      this.heard(); // Node sends no pings after GOAWAY, so the remaining streams rely on their own timeouts
      return;
    }
    this.#expect(pingTimeoutMs, () => new ConnectError("PING timed out", Code.Unavailable));
    this.#connection.ping((error) => error ?? this.#confirm());
  }

  /** Destroys the connection unless `confirm` is called in time. */
  #expect(timeoutMs: number, failure: () => Error): void {
    const pending = Promise.withResolvers<void>();
    this.#pending = pending;
    clearTimeout(this.#timer);
    this.#timer = background(() => {
      const error = failure();
      this.failure = error;
      this.#connection.destroy(error, constants.NGHTTP2_CANCEL);
      pending.resolve(); // "close" waits for the socket, which may be unable to send
    }, timeoutMs);
  }

  #confirm(): void {
    this.heard();
    this.#pending?.resolve();
    this.#pending = undefined;
    this.#plan();
  }
}

/** Creates the error for a request that certainly did not reach the server. */
export function notSent(why: string): ConnectError {
  const message = `the server cannot be reached: ${why}`;
  return new ConnectError(message, Code.Unavailable, undefined, undefined, FlotillaError.of(message, { reason: "UNREACHABLE" }));
}
