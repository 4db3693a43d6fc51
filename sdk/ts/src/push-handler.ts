import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { onAbort } from "./abort.js";
import { type Data, dataOf, encode } from "./bytes.js";
import { delaysOf } from "./delay.js";
import { HandlerSignal } from "./handler-signal.js";
import { logHandlerFailure } from "./message.js";
import { isPermanent } from "./permanent.js";
import { checkLambdaResult, checkResponse } from "./push-result.js";
import { type PushedMessage, type PushHeaders, PushVerifier } from "./push-verify.js";

/** Exceeds the envelope of the largest message. */
const bytesMax = 4 << 20;

/**
 * Processes a pushed message. `Jobs.handle` is such a function. The signal aborts if the sender disconnects. If the
 * function returns a `Response` whose status is not 2xx, the attempt fails as if it had thrown.
 */
export type PushCallback = (message: PushedMessage, signal: AbortSignal) => unknown;

/** Options for `pushHandler`, `nodePushHandler` and `lambdaPushHandler`. */
export interface PushHandlerOptions {
  /**
   * The target's signing secret, or a list of accepted secrets. A missing or malformed secret throws. `pushHandler`
   * instead fails each request, because frameworks such as Next.js load the handler while they build.
   */
  readonly secret: string | readonly string[] | undefined;
  /**
   * Called for each failure. There is no message if the request could not be verified. By default, errors of the
   * callback and of the setup are logged with `console.error`.
   */
  readonly onError?: (error: unknown, message?: PushedMessage) => void;
}

/** The parts of Node's `IncomingMessage` that a push handler uses. */
export interface NodeRequest extends AsyncIterable<Data> {
  /** The HTTP method. */
  readonly method?: string | undefined;
  /** The request headers. */
  readonly headers: PushHeaders;
  /** Whether something has read from the body. */
  readonly readableDidRead: boolean;
  /** The body, if middleware such as `express.raw()` has read it. */
  readonly body?: unknown;
  /** The raw body, which Cloud Run functions and NestJS keep after parsing it. */
  readonly rawBody?: unknown;
}

/** The parts of Node's `ServerResponse` that a push handler uses. */
export interface NodeResponse {
  /** Whether the response is complete. */
  readonly writableEnded: boolean;
  /** Sends the status and headers. */
  writeHead(status: number, headers: Record<string, string>): unknown;
  /** Sends the body. */
  end(body: Data): unknown;
  /** Adds a listener for the end of the response or its connection. */
  once(event: "close", listener: () => void): unknown;
}

/**
 * Creates the handler of a push target for runtimes that use `Request` and `Response`, such as Next.js and Workers.
 * It verifies each request and calls `handle`. Returning acknowledges the message. Throwing causes a retry, and the
 * error's text becomes `Message.reason`. See also `permanent`, `retryAfter`, `deferAck` and `Message.setResult`.
 *
 * ```ts
 * export const POST = pushHandler(jobs.handle, { secret: process.env.FLOTILLA_PUSH_SECRET });
 * ```
 */
export function pushHandler(handle: PushCallback, options: PushHandlerOptions): (request: Request) => Promise<Response> {
  const respond = responder(handle, options, lazyVerifier(options));
  return async (request) => {
    const chunks = request.bodyUsed || request.body?.locked ? undefined : chunksOf(request.body);
    const { body, ...init } = await respond(request, chunks, request.signal);
    return new Response(body.length > 0 ? encode(body) : null, init);
  };
}

/** Like `pushHandler`, for Express and `node:http`. Mount it before `express.json()`, which consumes the body. */
export function nodePushHandler(
  handle: PushCallback,
  options: PushHandlerOptions,
): (request: NodeRequest, response: NodeResponse) => Promise<void> {
  const respond = responder(handle, options, new PushVerifier(options.secret));
  return async (request, response) => {
    const disconnected = new AbortController();
    response.once("close", () => response.writableEnded || disconnected.abort());
    const { status, headers, body } = await respond(request, nodeChunks(request), disconnected.signal);
    if (!response.writableEnded) {
      response.writeHead(status, headers);
      response.end(body);
    }
  };
}

/** The parts of an event from a Lambda function URL or API Gateway that a push handler uses. */
export interface LambdaEvent {
  /** The request headers. */
  readonly headers?: PushHeaders | null | undefined;
  /** The request body. */
  readonly body?: string | null | undefined;
  /** Whether the body is encoded as base64. */
  readonly isBase64Encoded?: boolean | undefined;
}

/** The HTTP response of a Lambda function. */
export interface LambdaResult {
  /** The HTTP status. */
  statusCode: number;
  /** The response headers. */
  headers: Record<string, string>;
  /** The response body. */
  body: string;
  /** Set if the body is a binary result, encoded as base64. */
  isBase64Encoded?: boolean;
}

/**
 * Like `pushHandler`, for AWS Lambda. A result with a `statusCode` other than 2xx also fails the attempt. The signal
 * never aborts, because Lambda does not report disconnects.
 */
export function lambdaPushHandler(handle: PushCallback, options: PushHandlerOptions): (event: LambdaEvent) => Promise<LambdaResult> {
  const checked: PushCallback = async (message, signal) => checkLambdaResult(await handle(message, signal));
  const respond = responder(checked, options, new PushVerifier(options.secret));
  return async (event) => {
    const body = event.body ?? "";
    // Middleware may have replaced the body with parsed JSON.
    const chunks = typeof body === "string" ? [event.isBase64Encoded ? base64Decode(body) : body] : undefined;
    const reply = await respond({ method: "POST", headers: event.headers ?? {} }, chunks, new AbortController().signal);
    const content = typeof reply.body === "string" ? { body: reply.body } : { body: base64Encode(reply.body), isBase64Encoded: true };
    return { statusCode: reply.status, headers: reply.headers, ...content };
  };
}

/** A request body, or undefined if it was already consumed. */
type Chunks = AsyncIterable<Data> | Data[] | undefined;

interface Reply {
  status: number;
  headers: Record<string, string>;
  body: Data;
}

/** A problem with a request other than its signature. */
class RequestError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

type Verifier = Pick<PushVerifier, "verify">;

/** Returns a verifier that reports an invalid secret when it is used, rather than when it is created. */
function lazyVerifier({ secret }: PushHandlerOptions): Verifier {
  try {
    return new PushVerifier(secret);
  } catch (error) {
    return { verify: () => Promise.reject(new RequestError(500, `the push handler is misconfigured: ${(error as Error).message}`)) };
  }
}

/** The default `onError`. It omits rejected requests, because anyone can send them. */
function logFailure(error: unknown, message?: PushedMessage): void {
  if (message) {
    logHandlerFailure(error, message);
  } else if (error instanceof RequestError && error.status === 500) {
    console.error(error.message);
  }
}

function responder(handle: PushCallback, { onError = logFailure }: PushHandlerOptions, verifier: Verifier) {
  return async (request: Pick<NodeRequest, "method" | "headers">, chunks: Chunks, signal: AbortSignal): Promise<Reply> => {
    if (request.method !== "POST") {
      return failure(405, "a push target accepts only POST", { Allow: "POST" });
    }
    let message: PushedMessage | undefined;
    try {
      message = await verifier.verify(request.headers, await read(chunks));
      if (!message.push.test) {
        await run(handle, message, signal);
      }
      if (message.result?.length) {
        const headers = { "Flotilla-Result": "body", "Content-Type": "application/octet-stream" };
        return { status: 200, headers, body: dataOf(message.result) };
      }
      return { status: 204, headers: {}, body: "" };
    } catch (error) {
      const reply = message ? replyTo(error) : failure(error instanceof RequestError ? error.status : 401, error);
      if (reply.status >= 400) {
        await (async () => onError(error, message))().catch(() => {}); // a failing listener does not affect the response
      }
      return reply;
    }
  };
}

/** Runs the callback. It fails with a retryable error if the callback may have stopped because the request was aborted. */
async function run(handle: PushCallback, message: PushedMessage, request: AbortSignal): Promise<void> {
  const own = new HandlerSignal();
  const leave = onAbort(request, () => own.abort(request.reason));
  if (request.aborted) {
    own.abort(request.reason);
  }
  try {
    await checkResponse(await handle(message, own.signal), request);
  } catch (error) {
    if (!own.interrupted) {
      throw error;
    }
  } finally {
    leave();
  }
  if (own.interrupted && !message.settled) {
    throw new Error("the handler may have stopped early, because its request was aborted");
  }
}

function replyTo(error: unknown): Reply {
  const seconds = (ms: number) => String(Math.max(1, Math.ceil(ms / 1000)));
  const { retryMs, deferMs } = delaysOf(error);
  if (deferMs !== undefined) {
    return { status: 202, headers: { "Flotilla-Defer-Ack": seconds(deferMs) }, body: "" };
  }
  if (isPermanent(error)) {
    return failure(422, error, { "Flotilla-No-Retry": "true" });
  }
  // 429 or 503 would slow down the whole target.
  return failure(500, error, retryMs === undefined ? {} : { "Retry-After": seconds(retryMs) });
}

function failure(status: number, error: unknown, headers: Record<string, string> = {}): Reply {
  const text: unknown = Object(error).message ?? error;
  return {
    status,
    headers: { "Content-Type": "text/plain; charset=utf-8", ...headers },
    body: typeof text === "string" ? text : "the handler failed",
  };
}

async function read(chunks: Chunks): Promise<Uint8Array> {
  if (chunks === undefined) {
    throw new RequestError(
      500,
      "the request body was already consumed: run the push handler before express.json(), request.json() or any other body parser",
    );
  }
  const parts: Uint8Array<ArrayBuffer>[] = [];
  let size = 0;
  for await (const chunk of chunks) {
    size += chunk.length;
    if (size > bytesMax) {
      throw new RequestError(413, "the request body is too large");
    }
    parts.push(encode(chunk));
  }
  return new Uint8Array(await new Blob(parts).arrayBuffer());
}

/** Uses a reader, because streams are not iterable in every runtime. */
async function* chunksOf(body: ReadableStream<Uint8Array> | null): AsyncGenerator<Data> {
  const reader = body?.getReader();
  for (let next = await reader?.read(); next?.value; next = await reader?.read()) {
    yield next.value;
  }
}

function nodeChunks(request: NodeRequest): Chunks {
  if (!request.readableDidRead) {
    return request;
  }
  const raw = request.rawBody ?? request.body;
  return typeof raw === "string" || ArrayBuffer.isView(raw) ? [raw as Data] : undefined;
}
