import { anySignal } from "./abort.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { FlotillaError, fromCall, withOutcome } from "./errors.js";
import { follow } from "./follow.js";
import { RegistryService } from "./gen/flotilla/v1/registry_pb.js";
import { type HealthState, healths, type InstanceOptions, instanceMessage } from "./instance.js";
import { type Lease, Leases } from "./lease.js";
import { renewerOf } from "./lease-renewer.js";
import { randomHex } from "./random.js";
import { Resource } from "./resource.js";
import { classifyFailure, type RetryLoop } from "./retry-loop.js";
import { after, backoff, pause } from "./time.js";
import { waitFor } from "./wait-for.js";

export type RegisterOptions = CallOptions &
  (
    | {
        /** How long after the last heartbeat the instance is removed. Default: 15 s. */
        readonly ttlMs?: number;
        readonly lease?: never;
      }
    | {
        /**
         * A held lease to attach the instance to. If this lease is lost, the instance is not registered again.
         * Default: a dedicated lease, with automatic re-registration.
         */
        readonly lease: Lease;
        readonly ttlMs?: never;
      }
  );

const ttlMsDefault = 15_000;

/** An instance that this process has registered. */
export class Registration extends Resource {
  /** The instance's ID, which is unique within its service. */
  readonly id: string;
  readonly #connection: Connection;
  readonly #namespace: string;
  readonly #ttlMs: number;
  /** Whether the lease is dedicated to this registration. */
  readonly #ownsLease: boolean;
  /** The instance's details. Each change replaces the object. */
  #instance: InstanceOptions;
  readonly #retryLoop: RetryLoop;
  #token = 0n;
  #lease: Lease | undefined;
  /** Serializes requests, so that the last update wins. */
  #last: Promise<unknown> = Promise.resolve();

  private constructor(connection: Connection, namespace: string, instance: InstanceOptions, options: RegisterOptions) {
    super();
    this.id = instance.id ?? randomHex(16);
    this.#connection = connection;
    this.#retryLoop = connection.retryLoop(true);
    this.#namespace = namespace;
    this.#instance = { ...instance, id: this.id };
    this.#ttlMs = options.ttlMs ?? ttlMsDefault;
    this.#ownsLease = options.lease === undefined;
  }

  /** @internal */
  static async begin(
    connection: Connection,
    namespace: string,
    instance: InstanceOptions,
    options: RegisterOptions,
  ): Promise<Registration> {
    const registration = new Registration(connection, namespace, instance, options);
    await registration.#start(options);
    return registration;
  }

  /** The instance's current details. */
  get instance(): InstanceOptions {
    return this.#instance;
  }

  /**
   * Updates the instance's details. If its lease is lost in the meantime, the update is applied when it registers
   * again.
   */
  update(change: Partial<Omit<InstanceOptions, "service" | "id">>, options: CallOptions = {}): Promise<void> {
    return this.#change(change, options, () => this.#put(this.#lease, this.#token, options));
  }

  /** Sets the instance's health, with an optional explanation. */
  setHealth(health: HealthState, note = "", options: CallOptions = {}): Promise<void> {
    return this.#change({ health, healthNote: note }, options, async () => {
      const request = { ...this.#request(), ...this.#name(), token: this.#token, health: healths[health], note };
      await this.#connection.call(RegistryService.method.setHealth, request, options);
    });
  }

  /** Deregisters the instance permanently. */
  async release(options: CallOptions = {}): Promise<void> {
    if (this.signal.aborted) {
      return;
    }
    this.end();
    await this.#serialize(async () => {
      const request = { ...this.#request(), ...this.#name(), token: this.#token };
      try {
        await this.#connection.unary(RegistryService.method.deregisterInstance, request, options);
      } finally {
        await this.#releaseOwnLease(this.#lease);
      }
    });
  }

  /**
   * Registers the instance for the first time. It retries temporary rejections, and throws the last one when the
   * timeout expires. The individual calls already retry during outages.
   */
  async #start(options: RegisterOptions): Promise<void> {
    const { timeoutMs = this.#connection.timeoutMs, signal } = options;
    const end = performance.now() + timeoutMs;
    const late = new AbortController();
    const timer = after(() => late.abort(), timeoutMs);
    const ending = anySignal(late.signal, signal);
    const requestId = this.#connection.requestId();
    let rejection: FlotillaError | undefined;
    try {
      for (let leftMs = timeoutMs; ; leftMs = end - performance.now()) {
        try {
          // With the caller's lease, all attempts share a request ID. A dedicated lease is revoked after each failed
          // attempt.
          return await this.#attempt(this.#ownsLease ? this.#connection.requestId() : requestId, { ...options, timeoutMs: leftMs });
        } catch (failure) {
          signal?.throwIfAborted();
          if (!(failure instanceof FlotillaError)) {
            throw failure;
          }
          const unknown = failure.outcomeUnknown || (rejection?.outcomeUnknown ?? false);
          if (classifyFailure(failure) !== "rejection") {
            throw withOutcome(failure.reason === "TIMEOUT" ? (rejection ?? failure) : failure, unknown);
          }
          rejection = withOutcome(failure, unknown);
        }
        if (performance.now() + (rejection.retryAfter ?? 0) >= end) {
          throw rejection;
        }
        await this.#retryLoop.backOff(rejection, ending.signal);
        signal?.throwIfAborted();
        if (late.signal.aborted) {
          throw rejection;
        }
      }
    } finally {
      clearTimeout(timer);
      ending.leave();
      this.#retryLoop.succeeded();
    }
  }

  /** Registers the instance. On failure, it revokes the dedicated lease. */
  async #attempt(requestId: string, options: RegisterOptions): Promise<void> {
    const lease = options.lease ?? (await this.#hold(options));
    try {
      await this.#begin(lease, requestId, this.#instance, options);
    } catch (error) {
      await this.#releaseOwnLease(lease);
      throw error;
    }
  }

  #serialize<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#last.then(work);
    this.#last = done.catch(() => {});
    return done;
  }

  #hold(options: CallOptions): Promise<Lease> {
    return new Leases(this.#connection, this.#namespace).hold(this.#ttlMs, options);
  }

  /**
   * Like `#hold`, but prefers the previous lease. The server keeps it through an outage, and the instance then
   * continues without a change for its watchers.
   */
  async #resumeOrHold(options: CallOptions): Promise<Lease> {
    if (this.#lease !== undefined) {
      try {
        return await new Leases(this.#connection, this.#namespace).resume(this.#lease.id, options);
      } catch (failure) {
        if (classifyFailure(fromCall(failure)) === "outage") {
          throw failure;
        }
      }
    }
    return this.#hold(options);
  }

  /** Revokes a dedicated lease, which also removes any instance attached to it. */
  async #releaseOwnLease(lease: Lease | undefined): Promise<void> {
    if (this.#ownsLease) {
      await lease?.release().catch(() => {}); // on failure, the lease expires
    }
  }

  /** Registers the instance with a lease, and starts monitoring both. */
  async #begin(lease: Lease, requestId: string, details: InstanceOptions, options: CallOptions): Promise<void> {
    const request = { ...this.#request(requestId), instance: instanceMessage(details), lease: lease.id, formerToken: this.#token };
    const { token } = await this.#connection.unary(RegistryService.method.registerInstance, request, options);
    if (details !== this.#instance) {
      await this.#put(lease, token, options).catch((failure: unknown) => {
        if (fromCall(failure).reason !== "INSTANCE_NOT_FOUND") {
          throw failure; // the monitor below detects a removed instance
        }
      });
    }
    this.#token = token;
    this.#lease = lease;
    const lost = () => this.#leaseLost(lease);
    lease.signal.addEventListener("abort", lost, { once: true });
    if (lease.signal.aborted) {
      lost();
    }
    void this.#monitor(lease, token);
  }

  /** Sends the instance's current details. */
  async #put(lease: Lease | undefined, token: bigint, options: CallOptions): Promise<void> {
    const request = { ...this.#request(), instance: instanceMessage(this.#instance), lease: lease?.id ?? 0n, token };
    await this.#connection.unary(RegistryService.method.registerInstance, request, options);
  }

  #change(change: Partial<InstanceOptions>, options: CallOptions, send: () => Promise<void>): Promise<void> {
    return this.#serialize(async () => {
      const before = this.#instance;
      this.#instance = { ...before, ...change, service: before.service, id: this.id };
      try {
        await send();
      } catch (failure) {
        options.signal?.throwIfAborted(); // the update may have been applied
        const error = fromCall(failure);
        const gone = error.reason === "INSTANCE_NOT_FOUND" || error.reason === "LEASE_NOT_FOUND";
        if (gone && this.#ownsLease && !this.signal.aborted) {
          if (this.#lease !== undefined && !(await renewerOf(this.#connection).isAlive(this.#lease))) {
            return; // the update is applied when the instance registers again
          }
        } else if (error.outcomeUnknown) {
          throw error;
        }
        this.#instance = before;
        throw error;
      }
    });
  }

  #leaseLost(lease: Lease): void {
    if (!this.#ownsLease || lease.lost === undefined || lease.lost.reason === "CLOSED") {
      this.end(lease.lost);
    } else if (!this.signal.aborted) {
      void this.#reregister();
    }
  }

  /** Registers the instance again after its lease was lost, retrying across outages. */
  async #reregister(attempts = 1): Promise<void> {
    const options = { signal: this.signal };
    let lease: Lease | undefined;
    try {
      const held = await this.#retryLoop.retry(this.signal, () => this.#resumeOrHold(options));
      lease = held;
      // All attempts share a request ID. Otherwise, an attempt whose response was lost would look like another process
      // with the same ID.
      const requestId = this.#connection.requestId();
      const details = this.#instance;
      await this.#retryLoop.retry(this.signal, () => this.#serialize(() => this.#begin(held, requestId, details, options)));
    } catch (failure) {
      await this.#releaseOwnLease(lease);
      if (this.signal.aborted) {
        return;
      }
      const error = fromCall(failure);
      if (error.reason === "LEASE_NOT_FOUND") {
        await pause(backoff(attempts), this.signal);
        void this.#reregister(attempts + 1); // the new lease was lost too
      } else {
        this.end(error);
      }
    }
  }

  /** Detects when another client deregisters the instance or takes its ID. */
  async #monitor(lease: Lease, token: bigint): Promise<void> {
    const end = anySignal(lease.signal, this.signal);
    const signal = end.signal;
    const query = { namespace: this.#namespace, ...this.#name(), token };
    const ends = follow(
      this.#connection,
      signal,
      async (call, wait) => {
        const response = await waitFor(this.#connection, RegistryService.method.awaitInstance, { ...query, wait }, call);
        return response.ended ? response : undefined;
      },
      this.#connection.retryLoop(true),
    );
    try {
      for await (const { replaced } of ends) {
        if (await this.#connection.retryLoop(true).retry(signal, () => renewerOf(this.#connection).isAlive(lease))) {
          this.end(
            replaced
              ? FlotillaError.of("another process has registered with the same instance ID", { reason: "NAME_TAKEN" })
              : FlotillaError.of("the instance was deregistered", { reason: "INSTANCE_NOT_FOUND" }),
          );
          await this.#releaseOwnLease(lease);
        }
        return; // a lost lease triggers re-registration
      }
    } catch {
      // Either the client or lease has ended, which is handled elsewhere, or the credential does not allow monitoring.
    } finally {
      end.leave();
    }
  }

  #name(): { service: string; id: string } {
    return { service: this.#instance.service, id: this.id };
  }

  #request(requestId = this.#connection.requestId()): { namespace: string; requestId: string } {
    return { namespace: this.#namespace, requestId };
  }
}
