import type { Interceptor, Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import type { OpenStreams } from "../batcher.js";
import type { ClientProcess } from "../client-process.js";
import type { WaitChannel } from "../waits.js";

/** Does nothing, because only Node limits listeners. */
export function shared(_signal: AbortSignal): void {}

/** Creates a transport that uses `fetch`, for browsers and edge runtimes. */
export function newTransport(
  baseUrl: string,
  interceptors: Interceptor[],
  _detached = false,
  _hasOthers = false,
  _closed?: AbortSignal,
): Transport {
  return createConnectTransport({ baseUrl, useBinaryFormat: true, interceptors, fetch: fetchWithoutRedirects });
}

/** Replaces Connect's `redirect: "error"`, which Cloudflare Workers reject. A redirect must not receive the credential. */
const fetchWithoutRedirects: typeof fetch = async (url, init) => {
  const response = await fetch(url, { ...init, redirect: "manual" });
  if (response.type === "opaqueredirect" || (response.status >= 300 && response.status < 400)) {
    throw new TypeError("unexpected redirect");
  }
  return response;
};

/** The same transport, because the runtime manages the connections of `fetch`. */
export const newServerlessTransport = newTransport;

/** Unavailable, because `fetch` does not support bidirectional streams. */
export const openStreams: OpenStreams | undefined = undefined;

/** Unavailable, because `fetch` does not support bidirectional streams. */
export const openWaits: ((transport: Transport, closed: AbortSignal) => WaitChannel) | undefined = undefined;

/** Browsers and edge runtimes have no host name or process ID. */
export function ownProcess(): ClientProcess | undefined {
  return undefined;
}
