import { setMaxListeners } from "node:events";
import { Agent as HttpAgent } from "node:http";
import { Agent as HttpsAgent } from "node:https";
import { connect, isIP, type Socket } from "node:net";
import { hostname } from "node:os";
import { basename } from "node:path";
import { connect as connectTls } from "node:tls";
import { Code, ConnectError, type Interceptor, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { onAbort } from "../abort.js";
import type { OpenStreams } from "../batcher.js";
import type { ClientProcess } from "../client-process.js";
import type { NodeTransport } from "../endpoints.js";
import { Pipelines } from "../pipeline.js";
import type { WaitChannel } from "../waits.js";
import { Waits } from "../waits.js";
import { http2Transport } from "./http2.js";
import { Sessions } from "./sessions.js";

/** HTTP/1.1 has no pings, so a connection is not reused after this long: a gateway may have dropped it silently. */
const idleMs = 10_000;

/** Disables Node's listener leak warning for a signal that many calls share. */
export function shared(signal: AbortSignal): void {
  setMaxListeners(0, signal);
}

/**
 * Creates a transport that uses one HTTP/2 connection, and falls back to HTTP/1.1 if a proxy requires it. A
 * `detached` transport never keeps the process alive. If there are other nodes, a dead connection is detected sooner.
 * Once `closed` aborts, connections are closed as soon as they are idle.
 */
export function newTransport(
  baseUrl: string,
  interceptors: Interceptor[],
  detached = false,
  hasOthers = false,
  closed?: AbortSignal,
): NodeTransport {
  const options = { baseUrl, useBinaryFormat: true, interceptors, acceptCompression: [] };
  const Agent = baseUrl.startsWith("https:") ? HttpsAgent : HttpAgent;
  let http1: Transport | undefined;
  const withFallback = async <T>(call: (transport: Transport) => Promise<T>): Promise<T> => {
    try {
      return await call(http1 ?? http2);
    } catch (error) {
      if (http1 !== undefined || !speaksHttp1(error)) {
        throw error;
      }
      const agent = new Agent({ keepAlive: true, timeout: idleMs });
      http1 = createConnectTransport({ ...options, httpVersion: "1.1", nodeOptions: { agent } });
      return call(http1); // safe, because the peer could not parse the first attempt
    }
  };
  const sessions = new Sessions(baseUrl, detached ? { createConnection: connectDetached } : undefined, hasOthers);
  if (closed) {
    onAbort(closed, () => sessions.close());
  }
  const http2 = http2Transport(baseUrl, sessions, interceptors);
  return {
    disconnect: () => sessions.disconnect(),
    unary: (...call) => withFallback((transport) => transport.unary(...call)),
    stream: (method, ...call) =>
      withFallback(async (transport) => {
        if (transport === http1 && method.methodKind === "bidi_streaming") {
          throw new ConnectError("HTTP/1.1 does not support bidirectional streams", Code.Unimplemented);
        }
        return transport.stream(method, ...call);
      }),
  };
}

/** The connections of serverless clients, by URL. They are shared, because a function may create a client per invocation. */
const pools = new Map<string, { agent: HttpAgent; usedAt: number }>();

/** Creates a transport without timers. It uses HTTP/1.1, which needs no pings, and expires connections at the next call. */
export function newServerlessTransport(baseUrl: string, interceptors: Interceptor[]): Transport {
  const Agent = baseUrl.startsWith("https:") ? HttpsAgent : HttpAgent;
  const pool = pools.get(baseUrl) ?? { agent: new Agent({ keepAlive: true, maxFreeSockets: 8, scheduling: "fifo" }), usedAt: 0 };
  pools.set(baseUrl, pool);
  const expire: Interceptor = (next) => (request) => {
    const now = Date.now(); // the monotonic clock may stop while the process is frozen
    if (now - pool.usedAt > idleMs) {
      for (const socket of Object.values(pool.agent.freeSockets).flat()) {
        socket?.destroy();
      }
    }
    pool.usedAt = now;
    return next(request);
  };
  return createConnectTransport({
    baseUrl,
    useBinaryFormat: true,
    acceptCompression: [],
    interceptors: [...interceptors, expire],
    httpVersion: "1.1",
    nodeOptions: { agent: pool.agent },
  });
}

/** Opens a socket that does not keep the process alive, even during calls. */
function connectDetached({ protocol, hostname, port }: URL): Socket {
  const host = hostname.replace(/^\[|\]$/g, "");
  const socket =
    protocol === "https:"
      ? connectTls({ host, port: Number(port || 443), ALPNProtocols: ["h2"], ...(isIP(host) === 0 && { servername: host }) })
      : connect({ host, port: Number(port || 80) });
  socket.ref = () => socket; // HTTP/2 calls ref for each stream
  return socket.unref();
}

/** Node's errors for a peer that does not support HTTP/2, without and with TLS. */
const http2Errors = ["ERR_HTTP2_ERROR Protocol error", "ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL"];

function speaksHttp1(error: unknown): boolean {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    const text = `${"code" in cause ? cause.code : ""} ${cause.message}`;
    if (http2Errors.some((prefix) => text.startsWith(prefix))) {
      return true;
    }
  }
  return false;
}

/** Sends operations over bidirectional HTTP/2 streams. */
export const openStreams: OpenStreams | undefined = (...shared) => new Pipelines(...shared);

/** Multiplexes waits over one bidirectional stream. */
export const openWaits: ((transport: Transport, closed: AbortSignal) => WaitChannel) | undefined = (...shared) => new Waits(...shared);

/** Describes this process. It omits the arguments, which may contain secrets. */
export function ownProcess(): ClientProcess | undefined {
  // The server accepts 255 bytes, and a character that is cut in two is replaced with three.
  const fit = (text: string) => Buffer.from(text).subarray(0, 253).toString();
  try {
    const inline = process.execArgv.some((flag) => /^(-e|-pe?|--eval|--print)(=|$)/.test(flag)); // argv[1] is then an argument
    return { host: fit(hostname()), pid: process.pid, name: fit(basename((!inline && process.argv[1]) || process.execPath)) };
  } catch {
    return undefined; // a sandbox denies access to the host name
  }
}
