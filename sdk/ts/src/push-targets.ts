import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { PushService } from "./gen/flotilla/v1/push_pb.js";
import {
  type PushAttempt,
  type PushSettings,
  type PushTargetDetails,
  type PushTargetInfo,
  pushAttempt,
  pushSettingsMessage,
  pushTargetInfo,
} from "./push-info.js";
import { durationOf } from "./time.js";

/** The settings and secrets for `PushTargets.set`. */
export interface PushTargetOptions extends PushSettings {
  /** Headers that are stored encrypted and never returned. They replace all earlier secret headers. */
  readonly secretHeaders?: Readonly<Record<string, string>>;
  /** Keeps the current secret headers instead. The URL must then be unchanged. */
  readonly keepSecretHeaders?: boolean;
  /** Replaces the signing secret without an overlap. Default: a random secret for a new target. */
  readonly signingSecret?: string;
  /** Fails with `VERSION_MISMATCH` unless the target has this version. 0 means no target. */
  readonly ifVersion?: bigint;
  /** Also pauses the target. */
  readonly paused?: boolean;
}

/**
 * The URLs to which the cluster delivers a namespace's queues. A queue has at most one target. Changes require the
 * `queue-push` and `queue-receive` permissions. To receive the requests, use `pushHandler`.
 */
export class PushTargets {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /**
   * Creates a queue's target or replaces its settings. If it generates a signing secret, it returns the secret, which
   * cannot be retrieved again. An existing target keeps its secret.
   */
  async set(queue: string, target: PushTargetOptions, options: CallOptions = {}): Promise<string | undefined> {
    const { secretHeaders = {}, keepSecretHeaders = false, signingSecret = "", paused = false, ifVersion } = target;
    const request = {
      ...this.#change(queue),
      settings: pushSettingsMessage(target),
      secretHeaders,
      keepSecretHeaders,
      signingSecret,
      paused,
      ...(ifVersion !== undefined && { ifVersion }),
    };
    return (await this.#connection.unary(PushService.method.setPushTarget, request, options)).signingSecret || undefined;
  }

  /** Returns a queue's target and its recent attempts. Fails with `PUSH_TARGET_NOT_FOUND` if there is none. */
  async get(queue: string, options: CallOptions = {}): Promise<PushTargetDetails> {
    const found = await this.#connection.unary(PushService.method.getPushTarget, { namespace: this.#namespace, queue }, options);
    return { ...pushTargetInfo(found.target), attempts: found.attempts.map(pushAttempt) };
  }

  /** Lists the targets, sorted by queue name. */
  async *list(
    options: CallOptions & {
      /** Lists only queues with this prefix. Default: all queues. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<PushTargetInfo, void, undefined> {
    for (let after = "", more = true; more;) {
      const request = { namespace: this.#namespace, prefix: options.prefix ?? "", after };
      const page = await this.#connection.unary(PushService.method.listPushTargets, request, options);
      yield* page.targets.map(pushTargetInfo);
      after = page.targets.at(-1)?.queue ?? after;
      more = page.more;
    }
  }

  /** Sends a signed test request. A failure of that request is reported in the result, and does not throw. */
  async test(queue: string, options: CallOptions = {}): Promise<PushAttempt> {
    const response = await this.#connection.unary(PushService.method.testPushTarget, { namespace: this.#namespace, queue }, options);
    return pushAttempt(response.attempt);
  }

  /** Stops new requests until `resume` is called. Running requests finish. */
  async pause(queue: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(PushService.method.pausePushTarget, this.#change(queue), options);
  }

  /** Resumes a target that is paused, disabled, slowed or down. */
  async resume(queue: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(PushService.method.resumePushTarget, this.#change(queue), options);
  }

  /** Replaces the signing secret, and returns the new secret. */
  async rotateSecret(
    queue: string,
    options: CallOptions & {
      /** How long requests are also signed with the previous secret. Default: 24 hours. */
      readonly overlapMs?: number;
      /** The new secret. Default: a random secret. */
      readonly signingSecret?: string;
    } = {},
  ): Promise<string> {
    const { overlapMs, signingSecret = "" } = options;
    const request = { ...this.#change(queue), signingSecret, ...(overlapMs !== undefined && { overlap: durationOf(overlapMs) }) };
    return (await this.#connection.unary(PushService.method.rotatePushSecret, request, options)).signingSecret || signingSecret;
  }

  /** Deletes a queue's target, and returns whether it existed. The messages stay in the queue. */
  async delete(queue: string, options: CallOptions = {}): Promise<boolean> {
    return (await this.#connection.unary(PushService.method.deletePushTarget, this.#change(queue), options)).deleted;
  }

  #change(queue: string): { namespace: string; queue: string; requestId: string } {
    return { namespace: this.#namespace, queue, requestId: this.#connection.requestId() };
  }
}
