import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { onAbort } from "./abort.js";
import { FlotillaError } from "./errors.js";

/** A token and its expiration time, as returned by `Tenant.token`. */
export interface Token {
  /** The bearer token. */
  readonly token: string;
  /** When the token expires. */
  readonly expires?: Date | undefined;
}

type Provided = string | Token;

/** How the client authenticates: with an API key, a short-lived token, or a function that provides tokens. */
export type Credential =
  | {
      /** The secret of an API key. */
      readonly apiKey: string;
      readonly token?: never;
      readonly tokenProvider?: never;
    }
  | {
      /** A token. The client cannot refresh it when it expires. */
      readonly token: string;
      readonly apiKey?: never;
      readonly tokenProvider?: never;
    }
  | {
      /**
       * Returns a token, optionally with its expiration time. The client calls it again when a fifth of the token's
       * lifetime remains, and uses the current token in the meantime. The lifetime is also read from JSON Web
       * Tokens, which include all Flotilla tokens.
       */
      readonly tokenProvider: () => string | Token | Promise<string | Token>;
      readonly apiKey?: never;
      readonly token?: never;
    };

/**
 * Adds the credential to each call. If a token is rejected, the call is retried with a new token. A stream cannot
 * be replayed, so it fails as if it was disconnected, and its owner opens a new stream.
 */
export function authorized({ apiKey, token, tokenProvider }: Credential): Interceptor {
  if (tokenProvider === undefined) {
    return (next) => async (request) => {
      request.header.set("Authorization", `Bearer ${checked(apiKey === undefined ? "token" : "apiKey", apiKey ?? token, true)}`);
      return observeCall(next, request, () => {
        if (token !== undefined && (expiryOf(token) ?? Number.POSITIVE_INFINITY) <= Date.now()) {
          throw FlotillaError.of("the token has expired: use a tokenProvider to refresh tokens automatically", {
            reason: "UNAUTHENTICATED",
            final: true,
          });
        }
      });
    };
  }
  const tokens = new TokenCache(tokenProvider);
  return (next) => async (request) => {
    const send = async () => {
      const held = await tokens.get(request.signal);
      request.header.set("Authorization", `Bearer ${held.text}`);
      const invalidate = () => {
        tokens.forget(held);
        if (request.stream && (!held.replaces || held.expiresAt <= performance.now())) {
          throw FlotillaError.of("the token is expired or invalid: requesting a new token", { reason: "UNREACHABLE" });
        }
      };
      return observeCall(next, request, invalidate, () => tokens.accepted(held));
    };
    try {
      return await send();
    } catch (error) {
      if (!isUnauthenticated(error)) {
        throw error;
      }
      return send();
    }
  };
}

type Next = ReturnType<Interceptor>;

/** Makes a call, and reports when its credential is accepted or rejected, including in the middle of a stream. */
async function observeCall(next: Next, request: Parameters<Next>[0], onRejected: () => void, accepted = () => {}): ReturnType<Next> {
  const failed = (error: unknown) => {
    if (isUnauthenticated(error)) {
      onRejected();
    }
  };
  try {
    const response = await next(request);
    if (response.stream) {
      return { ...response, message: observeStream(response.message, accepted, failed) };
    }
    accepted();
    return response;
  } catch (error) {
    failed(error);
    throw error;
  }
}

function isUnauthenticated(error: unknown): boolean {
  return error instanceof ConnectError && error.code === Code.Unauthenticated;
}

/** Forwards a stream's messages, and reports each message and the final error. */
async function* observeStream<T>(messages: AsyncIterable<T>, accepted: () => void, failed: (error: unknown) => void): AsyncGenerator<T> {
  try {
    for await (const message of messages) {
      accepted();
      yield message;
    }
  } catch (error) {
    failed(error);
    throw error;
  }
}

/** The token in use. Times are on the `performance.now` clock. */
interface CachedToken {
  readonly text: string;
  readonly expiresAt: number;
  renewAt: number;
  /** Whether it replaces a rejected token, and no call has been accepted since. */
  replaces: boolean;
}

/** Caches and refreshes the tokens of a provider. */
class TokenCache {
  readonly #provider: () => Provided | Promise<Provided>;
  #held: CachedToken | undefined;
  /** The refresh in progress. */
  #next: Promise<CachedToken> | undefined;
  /** Whether a token was rejected, and no call has been accepted since. */
  #rejected = false;

  constructor(provider: () => Provided | Promise<Provided>) {
    this.#provider = provider;
  }

  async get(signal: AbortSignal): Promise<CachedToken> {
    const held = this.#held;
    const now = performance.now();
    if (held !== undefined && now < held.renewAt) {
      return held;
    }
    if (this.#next === undefined) {
      this.#next = this.#refresh();
      this.#next.catch(() => {}); // calls that need the token get the error
    }
    return held !== undefined && now < held.expiresAt ? held : abortable(signal, this.#next);
  }

  /** Discards a token, unless it has already been replaced. */
  forget(held: CachedToken): void {
    if (this.#held === held) {
      this.#held = undefined;
      this.#rejected = true;
    }
  }

  /** Records that a token was accepted. */
  accepted(held: CachedToken): void {
    held.replaces = false;
    if (this.#held === held) {
      this.#rejected = false;
    }
  }

  async #refresh(): Promise<CachedToken> {
    try {
      this.#held = { ...(await provided(this.#provider)), replaces: this.#rejected };
      return this.#held;
    } catch (error) {
      if (this.#held !== undefined) {
        this.#held.renewAt += (this.#held.expiresAt - this.#held.renewAt) / 4;
      }
      throw error;
    } finally {
      this.#next = undefined;
    }
  }
}

async function provided(provider: () => Provided | Promise<Provided>): Promise<Omit<CachedToken, "replaces">> {
  let got: Provided;
  try {
    got = await provider();
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : cause;
    throw FlotillaError.of(`tokenProvider failed and will be retried: ${why}`, { reason: "UNREACHABLE", cause });
  }
  const text = checked("the token from tokenProvider", typeof got === "object" ? got?.token : got, false);
  const now = performance.now();
  const leftMs = timeLeft(text, typeof got === "object" ? got.expires : undefined);
  return { text, renewAt: now + leftMs * 0.8, expiresAt: now + leftMs };
}

/**
 * Returns a token's remaining lifetime, or infinity if it is unknown. Tolerates clock skew between this machine and
 * the issuer.
 */
function timeLeft(token: string, expires: Date | undefined): number {
  const end = expires?.getTime() ?? expiryOf(token);
  if (end === undefined) {
    return Number.POSITIVE_INFINITY;
  }
  const left = end - Date.now();
  const begun = claim(token, "iat");
  const whole = begun === undefined ? Number.POSITIVE_INFINITY : end - begun;
  return left > 0 && left <= whole ? left : whole;
}

/** Returns the expiration time of a JSON Web Token, or undefined for other tokens. */
function expiryOf(token: string): number | undefined {
  return claim(token, "exp");
}

/** Reads a time claim from a JSON Web Token, in Unix milliseconds. */
function claim(token: string, name: "exp" | "iat"): number | undefined {
  try {
    const claims: unknown = JSON.parse(atob((token.split(".")[1] ?? "").replaceAll("-", "+").replaceAll("_", "/")));
    const value = typeof claims === "object" && claims !== null ? (claims as Record<string, unknown>)[name] : undefined;
    return typeof value === "number" ? value * 1000 : undefined;
  } catch {
    return undefined;
  }
}

/** Validates a credential. The error never contains it. */
function checked(name: string, credential: string | undefined, final: boolean): string {
  const text = typeof credential === "string" ? credential.trim() : "";
  if (!/^[!-~]+$/.test(text)) {
    const wrong = text === "" ? "is empty" : "contains invalid characters";
    const message = `${name} ${wrong}: createClient requires an apiKey, a token or a tokenProvider`;
    throw FlotillaError.of(message, { reason: "UNAUTHENTICATED", final });
  }
  return text;
}

/** Waits for a promise, and rejects if the signal aborts first. */
function abortable<T>(signal: AbortSignal, promise: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const leave = onAbort(signal, () => reject(signal.reason));
    void promise.then(resolve, reject).then(leave);
  });
}
