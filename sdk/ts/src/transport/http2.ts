import type { ClientHttp2Stream, IncomingHttpHeaders } from "node:http2";
import { create, type DescMessage, type DescMethod, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import {
  Code,
  ConnectError,
  createContextValues,
  type Interceptor,
  type StreamRequest,
  type Transport,
  type UnaryRequest,
} from "@connectrpc/connect";
import {
  endStreamFlag,
  endStreamFromJson,
  errorFromJsonBytes,
  requestHeader,
  validateResponseWithCompression,
} from "@connectrpc/connect/protocol-connect";
import { onAbort } from "../abort.js";
import { concat } from "../bytes.js";
import { after } from "../time.js";
import { Envelopes, enveloped } from "./envelopes.js";
import type { Sessions } from "./sessions.js";

/** The HTTP/2 error code for a stream that is no longer needed. */
const cancel = 8;

/**
 * Makes Connect calls in binary form with node:http2. The transport of @connectrpc/connect-node passes each message
 * through so many iterators and signals that a call takes three times the CPU time. Trailers are not reported.
 */
export function http2Transport(baseUrl: string, sessions: Sessions, interceptors: readonly Interceptor[]): Transport {
  const basePath = new URL(baseUrl).pathname.replace(/\/$/, "");
  const call = async (method: DescMethod, signal?: AbortSignal, timeoutMs?: number, header?: HeadersInit, message?: unknown) => {
    const path = `/${method.parent.typeName}/${method.name}`;
    const exchange = new Exchange(sessions, basePath + path, signal, timeoutMs);
    const send: ReturnType<Interceptor> = (request) => (request.stream ? exchange.stream(request) : exchange.unary(request));
    const request = {
      stream: method.methodKind !== "unary",
      service: method.parent,
      method,
      requestMethod: "POST",
      url: baseUrl + path,
      header: requestHeader(method.methodKind, true, timeoutMs, header, true),
      contextValues: createContextValues(),
      signal: exchange.signal,
      message,
    } as UnaryRequest | StreamRequest;
    try {
      const response = await interceptors.reduceRight((next, intercept) => intercept(next), send)(request);
      if (!response.stream) {
        exchange.end();
      }
      return response;
    } catch (error) {
      exchange.end();
      throw exchange.explain(error);
    }
  };
  return { unary: call, stream: call } as Transport;
}

/** One call, with its cancellation and timeout. An interceptor may send it again after a failure. */
class Exchange {
  readonly #sessions: Sessions;
  readonly #path: string;
  readonly #aborter = new AbortController();
  readonly #leave: (() => void) | undefined;
  readonly #timer: ReturnType<typeof setTimeout> | undefined;
  #stream: ClientHttp2Stream | undefined;
  /** Rejects the step that the call is waiting for. */
  #interrupt: ((reason: unknown) => void) | undefined;

  constructor(sessions: Sessions, path: string, signal: AbortSignal | undefined, timeoutMs: number | undefined) {
    this.#sessions = sessions;
    this.#path = path;
    this.#leave = signal && onAbort(signal, () => this.#abort(signal.reason));
    if (timeoutMs !== undefined) {
      this.#timer = after(() => this.#abort(new ConnectError("the operation timed out", Code.DeadlineExceeded)), timeoutMs);
    }
    if (signal?.aborted) {
      this.#abort(signal.reason);
    }
  }

  get signal(): AbortSignal {
    return this.#aborter.signal;
  }

  async unary({ service, method, header, message }: UnaryRequest) {
    const body = serialize(method.input, message);
    const stream = await this.#open(header);
    const chunks: Buffer[] = [];
    const response = await new Promise<IncomingHttpHeaders>((resolve, reject) => {
      let headers: IncomingHttpHeaders | undefined;
      const end = () => (headers && isWhole(stream, headers, chunks) ? resolve(headers) : reject(cutOff(stream)));
      this.#interrupt = reject;
      stream.on("error", reject).on("end", end).on("close", end);
      stream.on("response", (received) => {
        headers = received;
      });
      stream.on("data", (chunk: Buffer) => {
        this.#sessions.heard(stream);
        chunks.push(chunk);
      });
      stream.end(body);
    });
    const checked = validate(method, response);
    if (checked.unaryError) {
      throw errorFromJsonBytes(concat(chunks), checked.header, checked.unaryError);
    }
    const output = fromBinary(method.output, concat(chunks));
    return { stream: false as const, service, method, header: checked.header, trailer: new Headers(), message: output };
  }

  async stream({ service, method, header, message }: StreamRequest) {
    const stream = await this.#open(header);
    const response = await new Promise<IncomingHttpHeaders>((resolve, reject) => {
      const onClose = () => reject(cutOff(stream));
      this.#interrupt = reject;
      stream.on("error", reject).once("close", onClose);
      stream.once("response", (headers) => {
        stream.off("close", onClose);
        resolve(headers);
      });
      write(stream, method.input, message).catch((error) => this.#abort(ConnectError.from(error, Code.Internal)));
    });
    const checked = validate(method, response);
    const output = this.#read(stream, method.output);
    return { stream: true as const, service, method, header: checked.header, trailer: new Headers(), message: output };
  }

  /** Releases the call's timer, listener and stream. */
  end(): void {
    clearTimeout(this.#timer);
    this.#leave?.();
    this.#closeStream();
  }

  /** Converts a failure of the call. */
  explain(error: unknown): ConnectError {
    return this.signal.aborted ? ConnectError.from(this.signal.reason, Code.Canceled) : ConnectError.from(error, Code.Unavailable);
  }

  #abort(reason: unknown): void {
    this.#aborter.abort(reason);
    this.#interrupt?.(reason);
    this.end();
  }

  #closeStream(): void {
    const stream = this.#stream;
    this.#stream = undefined;
    if (stream !== undefined && !(stream.readableEnded && stream.writableFinished)) {
      stream.close(cancel);
      stream.destroy();
    }
  }

  async #open(header: Headers): Promise<ClientHttp2Stream> {
    this.#closeStream();
    this.signal.throwIfAborted();
    const stream = await new Promise<ClientHttp2Stream>((resolve, reject) => {
      this.#interrupt = reject;
      this.#sessions.request(this.#path, Object.fromEntries(header)).then((opened) => {
        this.#stream = opened.on("error", () => {}); // a stream that is no longer used can still fail
        if (this.signal.aborted) {
          this.#closeStream();
        }
        resolve(opened);
      }, reject);
    });
    this.signal.throwIfAborted();
    return stream;
  }

  async *#read(stream: ClientHttp2Stream, schema: DescMessage) {
    const envelopes = new Envelopes();
    try {
      for await (const chunk of stream.iterator({ destroyOnReturn: false })) {
        this.#sessions.heard(stream);
        for (const { flags, data } of envelopes.add(chunk)) {
          this.signal.throwIfAborted();
          if (flags === endStreamFlag) {
            const { error } = endStreamFromJson(data);
            if (error !== undefined) {
              throw error;
            }
            return;
          }
          yield fromBinary(schema, data);
        }
      }
      throw cutOff(stream);
    } catch (error) {
      throw this.explain(error);
    } finally {
      this.end();
    }
  }
}

/** Writes each message once the previous one has been sent, so that the caller can batch what arrives meanwhile. */
async function write(
  stream: ClientHttp2Stream,
  schema: DescMessage,
  messages: AsyncIterable<MessageInitShape<DescMessage>>,
): Promise<void> {
  for await (const message of messages) {
    const bytes = enveloped(serialize(schema, message));
    if (await new Promise((resolve) => stream.write(bytes, resolve))) {
      return; // the reader reports why the stream has ended
    }
  }
  stream.end();
}

function serialize(schema: DescMessage, message: MessageInitShape<DescMessage>): Uint8Array {
  return toBinary(schema, create(schema, message));
}

/** Throws unless a response is Connect's. Only the error of a unary call is returned, because its body has the details. */
function validate(method: DescMethod, headers: IncomingHttpHeaders): { header: Headers; unaryError?: ConnectError | undefined } {
  const header = new Headers();
  for (const name in headers) {
    if (!name.startsWith(":")) {
      header.set(name, String(headers[name]));
    }
  }
  return { header, ...validateResponseWithCompression(method.methodKind, [], true, Number(headers[":status"]), header) };
}

/** Reports whether a body has arrived completely. Node also ends the data of a stream that was reset. */
function isWhole(stream: ClientHttp2Stream, headers: IncomingHttpHeaders, chunks: readonly Buffer[]): boolean {
  const expected = Number(headers["content-length"] ?? 0);
  return stream.readableEnded && !stream.rstCode && chunks.reduce((bytes, chunk) => bytes + chunk.length, 0) >= expected;
}

function cutOff({ rstCode = 0 }: ClientHttp2Stream): ConnectError {
  return new ConnectError(`the stream was closed with HTTP/2 error code ${rstCode} before the end of the response`, Code.Unavailable);
}
