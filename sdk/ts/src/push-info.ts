import { create } from "@bufbuild/protobuf";
import { type Timestamp, timestampDate } from "@bufbuild/protobuf/wkt";
import {
  PushAttemptSchema,
  PushOutcome,
  PushPauseReason,
  PushSettingsSchema,
  PushState,
  PushTargetSchema,
} from "./gen/flotilla/v1/push_pb.js";
import { durationOf, msOf } from "./time.js";

/** The settings of a push target. */
export interface PushSettings {
  /** The HTTPS URL to call. */
  readonly url: string;
  /** Headers to add to each request. For credentials, use `secretHeaders`. */
  readonly headers?: Readonly<Record<string, string>>;
  /** The timeout of each request, up to 30 minutes. Default: 30 s. */
  readonly timeoutMs?: number;
  /** The maximum number of concurrent requests. Default: 10. */
  readonly concurrency?: number;
  /** How long a message is retried before it is dead-lettered. Default: three days. */
  readonly retryPeriodMs?: number;
  /** The delay before the first retry. Default: 1 s. */
  readonly backoffMinMs?: number;
  /** The longest delay between retries. Default: 1 h. */
  readonly backoffMaxMs?: number;
}

/** A push target's settings and health. */
export interface PushTargetInfo {
  /** The name of the queue. */
  readonly queue: string;
  /** The settings, with defaults applied. */
  readonly settings: Required<PushSettings>;
  /** The names of the secret headers, whose values cannot be read. */
  readonly secretHeaderNames: readonly string[];
  /** Changes whenever a call changes the target. */
  readonly version: bigint;
  /** A `slowed` or `down` target recovers by itself. A `paused` or `disabled` target must be resumed. */
  readonly state: "active" | "slowed" | "down" | "paused" | "disabled" | "unspecified";
  /** Why the target is paused. */
  readonly pauseReason: "requested" | "credential-revoked" | "restored" | "unspecified" | undefined;
  /** The credential that last set or resumed the target. Revoking it pauses the target. */
  readonly setBy: string;
  /** If `setBy` is an API key that belonged to a person, that person. Otherwise it is empty. */
  readonly keyPerson: string;
  /** The number of running requests. */
  readonly running: number;
  /** The number of successful attempts. */
  readonly succeeded: bigint;
  /** The number of failed attempts. */
  readonly failed: bigint;
  /** When a call last changed the target. */
  readonly updatedAt: Date | undefined;
  /** When an attempt last succeeded. */
  readonly lastSuccessAt: Date | undefined;
  /** When an attempt last failed. */
  readonly lastFailureAt: Date | undefined;
  /** The earliest time of the next request, while the target backs off. */
  readonly nextAttemptAt: Date | undefined;
  /** When the previous signing secret stops being used, during a rotation. */
  readonly previousSecretExpiresAt: Date | undefined;
}

/** A push target and its recent attempts. */
export interface PushTargetDetails extends PushTargetInfo {
  /** The recent attempts, newest first. */
  readonly attempts: readonly PushAttempt[];
}

/** One request to a push target. */
export interface PushAttempt {
  /** The message ID, or 0 for a test. */
  readonly messageId: bigint;
  /** The attempt number, starting at 1. */
  readonly attempt: number;
  /** When the request started. */
  readonly startedAt: Date | undefined;
  /** How long the request took. */
  readonly durationMs: number;
  /** The result. */
  readonly outcome:
    | "acknowledged"
    | "deferred"
    | "failed"
    | "rejected"
    | "throttled"
    | "gone"
    | "no-response"
    | "unreachable"
    | "unspecified";
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;
  /** The status and the start of the response body, or the network error. It is empty on success. */
  readonly error: string;
}

/** @internal */
export function pushSettingsMessage({ url, headers, concurrency = 0, timeoutMs, retryPeriodMs, backoffMinMs, backoffMaxMs }: PushSettings) {
  return create(PushSettingsSchema, {
    url,
    headers: { ...headers },
    concurrency,
    ...(timeoutMs !== undefined && { timeout: durationOf(timeoutMs) }),
    ...(retryPeriodMs !== undefined && { retryPeriod: durationOf(retryPeriodMs) }),
    ...(backoffMinMs !== undefined && { backoffMin: durationOf(backoffMinMs) }),
    ...(backoffMaxMs !== undefined && { backoffMax: durationOf(backoffMaxMs) }),
  });
}

/** @internal */
export function pushTargetInfo(target = create(PushTargetSchema)): PushTargetInfo {
  const { queue, secretHeaderNames, version, setBy, keyPerson, running, succeeded, failed } = target;
  const { url, headers, concurrency, timeout, retryPeriod, backoffMin, backoffMax } = target.settings ?? create(PushSettingsSchema);
  return {
    queue,
    secretHeaderNames,
    version,
    setBy,
    keyPerson,
    running,
    succeeded,
    failed,
    settings: {
      url,
      headers,
      concurrency,
      timeoutMs: msOf(timeout),
      retryPeriodMs: msOf(retryPeriod),
      backoffMinMs: msOf(backoffMin),
      backoffMaxMs: msOf(backoffMax),
    },
    state: kebab(PushState[target.state]),
    pauseReason: target.pauseReason ? kebab(PushPauseReason[target.pauseReason]) : undefined,
    updatedAt: dateOf(target.updatedAt),
    lastSuccessAt: dateOf(target.lastSuccessAt),
    lastFailureAt: dateOf(target.lastFailureAt),
    nextAttemptAt: dateOf(target.nextAttemptAt),
    previousSecretExpiresAt: dateOf(target.previousSecretExpiresAt),
  };
}

/** @internal */
export function pushAttempt({ messageId, attempt, startedAt, duration, outcome, status, error } = create(PushAttemptSchema)): PushAttempt {
  return {
    messageId,
    attempt,
    status,
    error,
    startedAt: dateOf(startedAt),
    durationMs: msOf(duration),
    outcome: kebab(PushOutcome[outcome]),
  };
}

/** Converts the name of an enum value. A value from a newer server has no name. @internal */
export function kebab<Name>(name = "UNSPECIFIED"): Name {
  return name.toLowerCase().replaceAll("_", "-") as Name;
}

/** @internal */
export function dateOf(timestamp: Timestamp | undefined): Date | undefined {
  return timestamp && timestampDate(timestamp);
}
