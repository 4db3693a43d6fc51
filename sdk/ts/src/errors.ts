import type { Duration } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { type ErrorInfo, ErrorInfoSchema, type Error as ErrorMessage, Reason } from "./gen/flotilla/v1/error_pb.js";

/**
 * Why a call failed. It is either a reason from the server or one of these client reasons:
 *
 * - `UNREACHABLE`: no response arrived.
 * - `TIMEOUT`: the call timed out.
 * - `CLOSED`: the client was closed.
 * - `JOB_DEAD`, `JOB_CANCELED`, `JOB_EXPIRED`: an awaited job finished without success. See `JobError`.
 * - `JOB_NOT_TRACKED`: the message was sent to a queue that does not track jobs.
 * - `ATTEMPT_TIMED_OUT`: a consumer's handler exceeded the queue's time limit. See `QueueSettings.attemptTimeoutMs`.
 * - `HANDLER_STUCK`: that handler keeps running.
 */
export type FailureReason =
  | Exclude<keyof typeof Reason, "UNSPECIFIED">
  | "UNREACHABLE"
  | "TIMEOUT"
  | "CLOSED"
  | "JOB_DEAD"
  | "JOB_CANCELED"
  | "JOB_EXPIRED"
  | "JOB_NOT_TRACKED"
  | "ATTEMPT_TIMED_OUT"
  | "HANDLER_STUCK";

const tag = Symbol.for("@flotilla/client/error");

/** The fields of a `FlotillaError`, for creating errors yourself, for example in tests. */
export interface ErrorDetails {
  /** A machine-readable error code. */
  readonly reason: FailureReason;
  /** How many milliseconds to wait before retrying. */
  readonly retryAfter?: number | undefined;
  /** Whether the write may have been applied despite the error. Default: false. */
  readonly outcomeUnknown?: boolean;
  /** Whether the error is permanent, so that retrying cannot help. Default: false. */
  readonly final?: boolean;
  /** Additional details, such as the limit that was exceeded. */
  readonly metadata?: Readonly<Record<string, string>>;
  /** The underlying error. */
  readonly cause?: unknown;
}

/**
 * The error thrown by failed calls. A call that is aborted by its `signal` throws the signal's reason instead.
 *
 * `instanceof` matches subclasses by reason, and also recognizes errors from other copies of this package.
 */
export class FlotillaError extends Error {
  /** @internal The class name, as a string that survives minification. */
  static readonly label: string = "FlotillaError";
  /** @internal The reasons that the class matches. An empty list matches all reasons. */
  static readonly reasons: readonly FailureReason[] = [];
  /** A machine-readable error code. */
  readonly reason: FailureReason;
  /** How many milliseconds to wait before retrying, if the server specified a delay. */
  readonly retryAfter: number | undefined;
  /**
   * Whether the write may have been applied despite the error. If false, it was certainly not applied, as with a
   * refused connection.
   */
  readonly outcomeUnknown: boolean;
  /** Additional details, such as the limit that was exceeded. */
  readonly metadata: Readonly<Record<string, string>>;
  /** @internal Whether the error is permanent. */
  readonly final: boolean;

  constructor(message: string, details: ErrorDetails) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.name = Object.hasOwn(new.target, "label") ? new.target.label : new.target.name;
    this.reason = details.reason;
    this.retryAfter = details.retryAfter;
    this.outcomeUnknown = details.outcomeUnknown ?? false;
    this.metadata = details.metadata ?? {};
    this.final = details.final ?? false;
    Object.defineProperty(this, tag, { value: true });
  }

  /** @internal Creates an error of the class that matches the reason. */
  static of(message: string, details: ErrorDetails): FlotillaError {
    return make(message, details);
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    if (typeof value !== "object" || value === null || !(tag in value)) {
      return false;
    }
    return FlotillaError.reasons === this.reasons || this.reasons.includes((value as unknown as FlotillaError).reason);
  }
}

/** A precondition on a revision, a version or the existence of a key failed. */
export class ConflictError extends FlotillaError {
  /** @internal */
  static override readonly label = "ConflictError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = ["REVISION_MISMATCH", "KEY_EXISTS", "KEY_NOT_FOUND", "VERSION_MISMATCH"];
}

/** The requested revision has been compacted. */
export class CompactedError extends FlotillaError {
  /** @internal */
  static override readonly label = "CompactedError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = ["REVISION_COMPACTED"];

  /** The oldest revision that can be read. */
  get compactRevision(): bigint {
    return BigInt(this.metadata["compact_revision"] ?? 0);
  }
}

/** Another client holds the lock. */
export class LockHeldError extends FlotillaError {
  /** @internal */
  static override readonly label = "LockHeldError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = ["LOCK_HELD"];
}

/** The lock, leadership, partition, lease or message was lost. Stop acting as its owner. */
export class LostError extends FlotillaError {
  /** @internal */
  static override readonly label = "LostError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = ["FENCING_TOKEN_STALE", "LEASE_NOT_FOUND", "RECEIPT_STALE"];
}

/** The credential is missing, invalid or expired, it lacks a permission, the address is not allowed, or the tenant is suspended. */
export class AccessError extends FlotillaError {
  /** @internal */
  static override readonly label = "AccessError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = [
    "UNAUTHENTICATED",
    "PERMISSION_DENIED",
    "TENANT_SUSPENDED",
    "ADDRESS_NOT_ALLOWED",
  ];
}

/** A tenant limit was reached. `retryAfter` is set if retrying later can help. */
export class QuotaError extends FlotillaError {
  /** @internal */
  static override readonly label = "QuotaError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = ["QUOTA_EXCEEDED"];
}

/** The server is unreachable or did not respond in time. */
export class UnavailableError extends FlotillaError {
  /** @internal */
  static override readonly label = "UnavailableError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = [
    "UNREACHABLE",
    "TIMEOUT",
    "OUTCOME_UNKNOWN",
    "SHARD_BUSY",
    "SHUTTING_DOWN",
    "NOT_LEADER",
  ];
}

const classes = [ConflictError, CompactedError, LockHeldError, LostError, AccessError, QuotaError, UnavailableError];

function make(message: string, details: ErrorDetails): FlotillaError {
  const found = classes.find((one) => one.reasons.includes(details.reason));
  return new (found ?? FlotillaError)(message, details);
}

function milliseconds(duration: Duration | undefined): number | undefined {
  return duration && Number(duration.seconds) * 1000 + duration.nanos / 1e6;
}

function ofInfo(message: string, info: ErrorInfo, cause?: unknown): FlotillaError {
  const reason = Reason[info.reason] as FailureReason | undefined;
  return make(message, {
    reason: reason ?? "INTERNAL", // a newer server may send an unknown reason
    retryAfter: milliseconds(info.retryAfter),
    outcomeUnknown: info.reason === Reason.OUTCOME_UNKNOWN || info.reason === Reason.INTERNAL,
    metadata: info.metadata,
    cause,
  });
}

/** @internal Converts the error of one operation in a batch. */
export function fromMessage(error: ErrorMessage): FlotillaError {
  return error.info ? ofInfo(error.message, error.info) : make(error.message, { reason: "INTERNAL", outcomeUnknown: true });
}

/** @internal Converts the error of a whole call. */
export function fromCall(error: unknown): FlotillaError {
  if (error instanceof FlotillaError) {
    return error;
  }
  const connectError = ConnectError.from(error);
  if (connectError.cause instanceof FlotillaError) {
    return connectError.cause; // raised by the client, for example for a missing credential
  }
  if (/^unmarshal message.*unknown field/.test(connectError.rawMessage)) {
    return serverTooOld(false); // a custom transport uses JSON, in which all versions reject the fields that they lack
  }
  const info = connectError.findDetails(ErrorInfoSchema)[0];
  if (info) {
    return ofInfo(connectError.rawMessage, info, error);
  }
  if (connectError.code === Code.DeadlineExceeded) {
    return timeout(error);
  }
  const advice = misconfigurationAdvice(connectError);
  return make(advice ?? `the server cannot be reached: ${connectError.rawMessage}`, {
    reason: "UNREACHABLE",
    outcomeUnknown: advice === undefined && !neverConnected.test(textOf(connectError)),
    final: advice !== undefined,
    cause: error,
  });
}

/** @internal Creates the error for a request that fails client-side validation. */
export function invalid(message: string, field?: string, cause?: unknown): FlotillaError {
  return make(field === undefined ? message : `${field}: ${message}`, {
    reason: "INVALID_FIELD",
    metadata: field === undefined ? {} : { field },
    cause,
  });
}

/** @internal Ends the streams of a node that the client leaves to spread the load. It is not a failure, so it is not reported. */
export const moved = /* @__PURE__ */ make("the client has moved to another node", { reason: "UNREACHABLE" });

const serverRequirement = "this client needs a server of 0.5.0 or later (0.6.0 for its newest features)";

/** @internal Creates the error for a call that the server is too old to serve. */
export function serverTooOld(outcomeUnknown: boolean): FlotillaError {
  return make(`the server is too old: ${serverRequirement}`, { reason: "UNIMPLEMENTED", outcomeUnknown });
}

/** @internal */
export function timeout(cause?: unknown, outcomeUnknown = true): FlotillaError {
  return make("the call timed out before the server responded", { reason: "TIMEOUT", outcomeUnknown, cause });
}

/** @internal Returns the error with `outcomeUnknown` set. It makes a copy, because other calls may share the error. */
export function withOutcome(error: FlotillaError, outcomeUnknown: boolean): FlotillaError {
  if (error.outcomeUnknown === outcomeUnknown) {
    return error;
  }
  const { message, reason, retryAfter, metadata, final, cause } = error;
  return make(message, { reason, retryAfter, metadata, final, cause, outcomeUnknown });
}

/** @internal Calls an application's error callback, and ignores any exception or rejection from it. */
export function report<A extends unknown[]>(callback: ((...args: A) => unknown) | undefined, ...args: A): void {
  const invoke = async () => callback?.(...args);
  invoke().catch(() => {}); // there is nowhere else to report it
}

/** @internal */
export function closed(): FlotillaError {
  return make("the client is closed", { reason: "CLOSED" });
}

/** Node error codes that guarantee that the request was not sent. */
const neverConnected = /\b(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|EHOSTUNREACH|ENETUNREACH)\b/;

const wrongUrlAdvice = "the URL does not point to the Flotilla API: use the base address, such as http://127.0.0.1:7700";

/** Returns advice if the error is caused by a misconfiguration, which retrying cannot fix. */
function misconfigurationAdvice(error: ConnectError): string | undefined {
  switch (error.code) {
    case Code.Unimplemented:
    case Code.NotFound:
      return `${wrongUrlAdvice} (if the URL is correct, ${serverRequirement})`;
    case Code.Unauthenticated:
    case Code.PermissionDenied:
      return "a proxy or another intermediary rejected the call";
  }
  const text = textOf(error);
  if (/unsupported content type|HTTP 4(05|15)/.test(text)) {
    return wrongUrlAdvice;
  }
  if (/wrong version number|EPROTO|packet length too long/i.test(text)) {
    return "the server does not use TLS on this port: use http:// instead of https://";
  }
  if (/CERT|SELF_SIGNED|UNABLE_TO_VERIFY|certificate/i.test(text)) {
    return "the server's certificate is not trusted: add its certificate authority (in Node, set NODE_EXTRA_CA_CERTS)";
  }
  return undefined;
}

/** Joins the messages and codes of an error and its causes. */
function textOf(error: unknown): string {
  let text = "";
  for (let next = error, depth = 0; next instanceof Error && depth < 5; next = next.cause, depth++) {
    text += ` ${next.message} ${(next as { code?: unknown }).code}`;
  }
  return text;
}
