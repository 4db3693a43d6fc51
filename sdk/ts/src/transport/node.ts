import { setMaxListeners } from "node:events";
import { Agent as HttpAgent } from "node:http";
import { Agent as HttpsAgent } from "node:https";
import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { Code, ConnectError, type Interceptor, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import type { OpenStreams } from "../gathering.js";
import type { Awaiting } from "../loss.js";
import { Pipelines } from "../pipeline.js";
import { Waits } from "../waits.js";
import { Sessions } from "./sessions.js";

/** HTTP/1.1 has no pings, so a connection is not reused after this long: a gateway may have dropped it silently. */
const idleMs = 10_000;

/** shared says that a signal is listened to by many calls at once, which Node takes for a leak. */
export function shared(signal: AbortSignal): void {
  setMaxListeners(0, signal);
}

/**
 * newTransport speaks HTTP/2, on one connection, and HTTP/1.1 to a proxy that knows no better. One that is `aside` does not
 * keep the program from ending, whatever it carries.
 */
export function newTransport(baseUrl: string, interceptors: Interceptor[], aside = false): Transport {
  const options = { baseUrl, useBinaryFormat: true, interceptors, acceptCompression: [] };
  const Agent = baseUrl.startsWith("https:") ? HttpsAgent : HttpAgent;
  let old: Transport | undefined;
  const inTurn = async <T>(call: (transport: Transport) => Promise<T>): Promise<T> => {
    try {
      return await call(old ?? http2);
    } catch (error) {
      if (old !== undefined || !speaksHttp1(error)) {
        throw error;
      }
      const agent = new Agent({ keepAlive: true, timeout: idleMs });
      old = createConnectTransport({ ...options, httpVersion: "1.1", nodeOptions: { agent } });
      return call(old); // nothing was understood of the call
    }
  };
  const sessionManager = new Sessions(baseUrl, aside ? { createConnection: connectAside } : undefined);
  const http2 = createConnectTransport({ ...options, httpVersion: "2", sessionManager });
  return {
    unary: (...call) => inTurn((transport) => transport.unary(...call)),
    stream: (method, ...call) =>
      inTurn(async (transport) => {
        if (transport === old && method.methodKind === "bidi_streaming") {
          throw new ConnectError("HTTP/1.1 has no streams that go both ways", Code.Unimplemented);
        }
        return transport.stream(method, ...call);
      }),
  };
}

/** connectAside connects without keeping the program from ending, also while there are calls on the connection. */
function connectAside({ protocol, hostname, port }: URL): Socket {
  const host = hostname.replace(/^\[|\]$/g, "");
  const socket =
    protocol === "https:"
      ? connectTls({ host, port: Number(port || 443), ALPNProtocols: ["h2"], ...(isIP(host) === 0 && { servername: host }) })
      : connect({ host, port: Number(port || 80) });
  socket.ref = () => socket; // which HTTP/2 calls for each stream
  return socket.unref();
}

/** What Node says when the other side does not speak HTTP/2: without TLS, and with it. */
const refusals = ["ERR_HTTP2_ERROR Protocol error", "ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL"];

function speaksHttp1(error: unknown): boolean {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    const text = `${"code" in cause ? cause.code : ""} ${cause.message}`;
    if (refusals.some((refusal) => text.startsWith(refusal))) {
      return true;
    }
  }
  return false;
}

/** openStreams has operations go by streams, which HTTP/2 has in both directions. */
export const openStreams: OpenStreams | undefined = (...shared) => new Pipelines(...shared);

/** openWaits has a client wait for much at a time by one such stream. */
export const openWaits: ((transport: Transport, closed: AbortSignal) => Awaiting) | undefined = (...shared) => new Waits(...shared);
