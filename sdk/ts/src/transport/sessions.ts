import type { ClientHttp2Stream, OutgoingHttpHeaders, SecureClientSessionOptions } from "node:http2";
import { ConnectError } from "@connectrpc/connect";
import { fromCall } from "../errors.js";
import { equalJitter } from "../time.js";
import { notSent, Session } from "./session.js";

/** An outage causes no pauses until it has lasted this long: servers restart. */
const pausesAfterMs = 1000;
/** A pause is up to a tenth of the outage, and a second at most. That is also the longest it delays a client once the server is back. */
const pauseShare = 10;
const pauseMaxMs = 1000;
/** After this long without an attempt to connect, the next one belongs to a new outage. */
const outageOverMs = 15_000;

/**
 * Sessions opens the HTTP/2 connections to one server. Every watch, consumer and call retries by itself, so during an outage they share
 * one pause between connections. Requests fail during a pause instead of waiting, so that callers move on to another server and know
 * that nothing was changed.
 */
export class Sessions {
  readonly #authority: string;
  readonly #options: SecureClientSessionOptions | undefined;
  readonly #hasOthers: boolean;
  #session: Session | undefined;
  #closing = false;
  /** The session of each stream, which may be an earlier one that is shutting down. */
  readonly #sessions = new WeakMap<ClientHttp2Stream, Session>();
  /** When the first and last connections since the last response were opened, and when the next is allowed. */
  #outage: { readonly first: number; readonly last: number; readonly next: number } | undefined;

  constructor(url: string, options?: SecureClientSessionOptions, hasOthers = false) {
    this.#hasOthers = hasOthers;
    this.#authority = new URL(url).origin;
    this.#options = options;
  }

  /** Starts a POST request. */
  async request(path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    for (;;) {
      if (this.#session === undefined || this.#session.closed) {
        this.#pace();
        this.#session = new Session(this.#authority, this.#options, this.#hasOthers);
      }
      const session = this.#session;
      if (this.#closing) {
        session.close();
      }
      const stream = await session.open({ ...headers, ":method": "POST", ":path": path });
      if (stream !== undefined) {
        this.#sessions.set(stream, session);
        return stream.once("response", () => {
          this.#outage = undefined;
        });
      }
    }
  }

  /** Closes the connection soon. Later requests, such as those that leave a wait queue, still work. */
  close(): void {
    this.#closing = true;
    this.#session?.close();
  }

  /** Closes the current connection once it is idle, because it counts toward `connections_max`. */
  disconnect(): void {
    this.#session?.closeWhenIdle();
  }

  /** Records that the server has sent data on a stream. */
  heard(stream: ClientHttp2Stream): void {
    this.#sessions.get(stream)?.heard();
  }

  /** Records a connection attempt, or throws during a pause. */
  #pace(): void {
    const now = performance.now();
    const outage = this.#outage;
    if (outage !== undefined && now < outage.next) {
      throw notTried(this.#session?.failure);
    }
    const first = outage === undefined || now - outage.last > outageOverMs ? now : outage.first;
    const boundMs = now - first < pausesAfterMs ? 0 : Math.min((now - first) / pauseShare, pauseMaxMs);
    this.#outage = { first, last: now, next: now + equalJitter(boundMs) };
  }
}

/** Returns the error for a request during a pause, based on the last connection failure, if any. */
function notTried(failure: unknown): unknown {
  if (failure !== undefined && !fromCall(failure).outcomeUnknown) {
    return failure; // such as a refused connection or a certificate that is not trusted, which holds for this request too
  }
  const why = failure === undefined ? "" : `: ${ConnectError.from(failure).rawMessage}`;
  return notSent(`backing off after a recent connection failure${why}`);
}
