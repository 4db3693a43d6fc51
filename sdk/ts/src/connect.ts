import type { Transport } from "@connectrpc/connect";
import { newServerlessTransport, newTransport, openStreams, openWaits } from "#transport";
import { onAbort } from "./abort.js";
import { Connection } from "./connection.js";
import { authorized, type Credential } from "./credential.js";
import type { FlotillaError } from "./errors.js";
import type { ClientState } from "./health.js";

export type ClientOptions = (
  | (Credential & {
      /**
       * The base URL of the API, such as `http://127.0.0.1:7700`. With a list of URLs, the client fails over when a
       * node is unreachable. A call that takes two seconds is also sent to the next node, with the same request ID.
       *
       * The client starts at the first URL. After a second, it moves to a random node in the same region, so that many
       * clients share the nodes. It uses other regions only for failover. It also fails over at `connections_max`.
       */
      readonly url: string | readonly string[];
      readonly transport?: never;
    })
  | {
      /** A custom transport to use instead of the built-in one. It must add the credential itself. */
      readonly transport: Transport;
      readonly url?: never;
    }
) & {
  /** The client's default namespace. Default: `default`. */
  readonly namespace?: string;
  /** The timeout of a call in milliseconds, including retries. Default: 10,000. */
  readonly timeoutMs?: number;
  /**
   * Returns the W3C Trace Context `traceparent` header for the current call. With OpenTelemetry:
   *
   * ```ts
   * () => { const carrier = { traceparent: undefined }; propagation.inject(context.active(), carrier); return carrier.traceparent; }
   * ```
   */
  readonly traceparent?: () => string | undefined;
  /** Called when the client disconnects or reconnects. See `Client.state`. */
  readonly onStateChange?: (state: ClientState) => void;
  /** Called when the client waits on a quota, at most once per minute. Default: it logs with `console.warn`. */
  readonly onQuotaWait?: (error: FlotillaError) => void;
  /**
   * For processes that are frozen between invocations. Calls use plain HTTP requests, and leave no stream, timer or
   * probe behind. Locks, leases, watches and consumers still run in the background until you end them.
   */
  readonly serverless?: boolean;
  /** Keeps the client at its first URL until that fails, and then uses the others in order. `serverless` implies it. */
  readonly keepUrlOrder?: boolean;
  /** Stops the client from sending its host name, process ID and script name with locks and campaigns. */
  readonly hideProcess?: boolean;
};

/** @internal Creates the connection that all handles of a client share. Nothing is sent before the first call. */
export function connect(options: ClientOptions): Connection {
  const { timeoutMs = 10_000, traceparent, onStateChange, onQuotaWait, serverless, hideProcess } = options;
  if (options.transport !== undefined) {
    return new Connection([options.transport], timeoutMs, { traceparent, onStateChange, onQuotaWait, serverless, hideProcess });
  }
  const authorize = authorized(options);
  const urls = (typeof options.url === "object" ? options.url : [options.url]).map(baseUrl);
  if (urls.length === 0) {
    throw new TypeError("url is an empty list: expected at least one API address");
  }
  if (serverless) {
    const transports = urls.map((url) => newServerlessTransport(url, [authorize]));
    return new Connection(transports, timeoutMs, { traceparent, onStateChange, onQuotaWait, serverless, hideProcess });
  }
  const closing = new AbortController();
  const transports = (detached: boolean) => urls.map((url) => newTransport(url, [authorize], detached, urls.length > 1, closing.signal));
  const attached = transports(false);
  const connection = new Connection(attached, timeoutMs, {
    traceparent,
    onStateChange,
    onQuotaWait,
    hideProcess,
    spread: !options.keepUrlOrder,
    openStreams,
    openWaits: (closed, endpoints, detached) => openWaits?.(endpoints.combine(detached ? transports(true) : attached), closed),
  });
  onAbort(connection.closed, () => closing.abort());
  return connection;
}

function baseUrl(text: string): string {
  let url: URL;
  try {
    url = new URL(text);
  } catch {
    throw new TypeError(
      `url is ${text === undefined ? "missing" : JSON.stringify(text)}: expected the API address, such as http://127.0.0.1:7700`,
    );
  }
  if (url.protocol !== "http:" && url.protocol !== "https:") {
    throw new TypeError(`url is ${JSON.stringify(text)}: it must start with http:// or https://`);
  }
  return url.href.replace(/\/+$/, "");
}
