import type { ClientHttp2Stream, SecureClientSessionOptions } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { Http2SessionManager } from "@connectrpc/connect-node";
import { FlotillaError, fromCall } from "../errors.js";

/** A connection that is dead without a word is noticed after 15 s at most. */
const pings = { pingIntervalMs: 10_000, pingTimeoutMs: 5000 };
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
  readonly #create: () => Http2SessionManager;
  #manager: Http2SessionManager;
  /** The manager of each stream, which may be an earlier one whose connection is shutting down. */
  readonly #managers = new WeakMap<ClientHttp2Stream, Http2SessionManager>();
  /** When the first and the last connection since the last answer were opened, and when the next may be. */
  #outage: { readonly first: number; readonly last: number; readonly next: number } | undefined;

  constructor(url: string, options?: SecureClientSessionOptions) {
    this.#create = () => new Http2SessionManager(url, pings, options);
    this.#manager = this.#create();
  }

  get authority(): string {
    return this.#manager.authority;
  }

  async request(...request: Parameters<Http2SessionManager["request"]>): Promise<ClientHttp2Stream> {
    const state = this.#manager.state();
    if (state === "closed" || state === "error") {
      this.#pace();
      // A manager never forgets a connection that closed after GOAWAY (`shuttingDown` in @connectrpc/connect-node 2.1).
      this.#manager = this.#create();
    }
    const manager = this.#manager;
    const stream = await manager.request(...request);
    this.#managers.set(stream, manager);
    return stream.once("response", () => {
      this.#outage = undefined;
    });
  }

  notifyResponseByteRead(stream: ClientHttp2Stream): void {
    this.#managers.get(stream)?.notifyResponseByteRead(stream);
  }

  /** pace notes that a connection is about to be opened, or throws during a pause. */
  #pace(): void {
    const now = performance.now();
    const outage = this.#outage;
    if (outage !== undefined && now < outage.next) {
      throw notTried(this.#manager.error());
    }
    const first = outage === undefined || now - outage.last > outageOverMs ? now : outage.first;
    const boundMs = now - first < pausesAfterMs ? 0 : Math.min((now - first) / pauseShare, pauseMaxMs);
    this.#outage = { first, last: now, next: now + boundMs * (0.5 + Math.random() / 2) };
  }
}

/** notTried is the error of a request during a pause, given why the last connection failed, if that is known. */
function notTried(failure: unknown): unknown {
  if (failure !== undefined && !fromCall(failure).outcomeUnknown) {
    return failure; // such as a refused connection or a certificate that is not trusted, which holds for this request too
  }
  const why = failure === undefined ? "" : `: ${ConnectError.from(failure).rawMessage}`;
  const message = `the server cannot be reached: not tried, as a connection failed a moment ago${why}`;
  return new ConnectError(message, Code.Unavailable, undefined, undefined, FlotillaError.of(message, { reason: "UNREACHABLE" }));
}
