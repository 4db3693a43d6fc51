import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { either } from "./ending.js";
import { FlotillaError, fromCall, withOutcome } from "./errors.js";
import { follow } from "./follow.js";
import { RegistryService } from "./gen/flotilla/v1/registry_pb.js";
import { Holding } from "./holding.js";
import { type HealthState, healths, type InstanceOptions, instanceMessage } from "./instance.js";
import { failureOf, type Lasting } from "./lasting.js";
import { type Lease, Leases } from "./lease.js";
import { randomHex } from "./random.js";
import { after, backoff, pause } from "./time.js";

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
export class Registration extends Holding {
  /** The instance's ID, which is unique within its service. */
  readonly id: string;
  readonly #connection: Connection;
  readonly #namespace: string;
  readonly #ttlMs: number;
  /** Whether the lease is dedicated to this registration. */
  readonly #own: boolean;
  /** The instance's details. Each change replaces the object. */
  #instance: InstanceOptions;
  readonly #lasting: Lasting;
  #token = 0n;
  #lease: Lease | undefined;
  /** Serializes requests, so that the last update wins. */
  #last: Promise<unknown> = Promise.resolve();

  private constructor(connection: Connection, namespace: string, instance: InstanceOptions, options: RegisterOptions) {
    super();
    this.id = instance.id ?? randomHex(16);
    this.#connection = connection;
    this.#lasting = connection.lasting(true);
    this.#namespace = namespace;
    this.#instance = { ...instance, id: this.id };
    this.#ttlMs = options.ttlMs ?? ttlMsDefault;
    this.#own = options.lease === undefined;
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
    await this.#inTurn(async () => {
      const request = { ...this.#request(), ...this.#name(), token: this.#token };
      try {
        await this.#connection.unary(RegistryService.method.deregisterInstance, request, options);
      } finally {
        await this.#letGo(this.#lease);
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
    const ending = either(late.signal, signal);
    const requestId = this.#connection.requestId();
    let refusal: FlotillaError | undefined;
    try {
      for (let leftMs = timeoutMs; ; leftMs = end - performance.now()) {
        try {
          // With the caller's lease, all attempts share a request ID. A dedicated lease is revoked after each failed
          // attempt.
          return await this.#attempt(this.#own ? this.#connection.requestId() : requestId, { ...options, timeoutMs: leftMs });
        } catch (failure) {
          signal?.throwIfAborted();
          if (!(failure instanceof FlotillaError)) {
            throw failure;
          }
          const unknown = failure.outcomeUnknown || (refusal?.outcomeUnknown ?? false);
          if (failureOf(failure) !== "refusal") {
            throw withOutcome(failure.reason === "TIMEOUT" ? (refusal ?? failure) : failure, unknown);
          }
          refusal = withOutcome(failure, unknown);
        }
        if (performance.now() + (refusal.retryAfter ?? 0) >= end) {
          throw refusal;
        }
        await this.#lasting.outlast(refusal, ending.signal);
        signal?.throwIfAborted();
        if (late.signal.aborted) {
          throw refusal;
        }
      }
    } finally {
      clearTimeout(timer);
      ending.leave();
      this.#lasting.works();
    }
  }

  /** Registers the instance. On failure, it revokes the dedicated lease. */
  async #attempt(requestId: string, options: RegisterOptions): Promise<void> {
    const lease = options.lease ?? (await this.#hold(options));
    try {
      await this.#begin(lease, requestId, this.#instance, options);
    } catch (error) {
      await this.#letGo(lease);
      throw error;
    }
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#last.then(work);
    this.#last = done.catch(() => {});
    return done;
  }

  #hold(options: CallOptions): Promise<Lease> {
    return new Leases(this.#connection, this.#namespace).hold(this.#ttlMs, options);
  }

  /** Revokes a dedicated lease, which also removes any instance attached to it. */
  async #letGo(lease: Lease | undefined): Promise<void> {
    if (this.#own) {
      await lease?.release().catch(() => {}); // on failure, the lease expires
    }
  }

  /** Registers the instance with a lease, and starts monitoring both. */
  async #begin(lease: Lease, requestId: string, said: InstanceOptions, options: CallOptions): Promise<void> {
    const request = { ...this.#request(requestId), instance: instanceMessage(said), lease: lease.id, formerToken: this.#token };
    const { token } = await this.#connection.unary(RegistryService.method.registerInstance, request, options);
    if (said !== this.#instance) {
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
    void this.#look(lease, token);
  }

  /** Sends the instance's current details. */
  async #put(lease: Lease | undefined, token: bigint, options: CallOptions): Promise<void> {
    const request = { ...this.#request(), instance: instanceMessage(this.#instance), lease: lease?.id ?? 0n, token };
    await this.#connection.unary(RegistryService.method.registerInstance, request, options);
  }

  #change(change: Partial<InstanceOptions>, options: CallOptions, tell: () => Promise<void>): Promise<void> {
    return this.#inTurn(async () => {
      const before = this.#instance;
      this.#instance = { ...before, ...change, service: before.service, id: this.id };
      try {
        await tell();
      } catch (failure) {
        options.signal?.throwIfAborted(); // the update may have been applied
        const error = fromCall(failure);
        const gone = error.reason === "INSTANCE_NOT_FOUND" || error.reason === "LEASE_NOT_FOUND";
        if (gone && this.#own && !this.signal.aborted) {
          if (this.#lease !== undefined && !(await this.#connection.keeper.lives(this.#lease))) {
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
    if (!this.#own || lease.lost === undefined || lease.lost.reason === "CLOSED") {
      this.end(lease.lost);
    } else if (!this.signal.aborted) {
      void this.#again();
    }
  }

  /** Registers the instance again after its lease was lost, retrying across outages. */
  async #again(attempts = 1): Promise<void> {
    const options = { signal: this.signal };
    let lease: Lease | undefined;
    try {
      const held = await this.#lasting.persist(this.signal, () => this.#hold(options));
      lease = held;
      // All attempts share a request ID. Otherwise, an attempt whose response was lost would look like another process
      // with the same ID.
      const requestId = this.#connection.requestId();
      const said = this.#instance;
      await this.#lasting.persist(this.signal, () => this.#inTurn(() => this.#begin(held, requestId, said, options)));
    } catch (failure) {
      await this.#letGo(lease);
      if (this.signal.aborted) {
        return;
      }
      const error = fromCall(failure);
      if (error.reason === "LEASE_NOT_FOUND") {
        await pause(backoff(attempts), this.signal);
        void this.#again(attempts + 1); // the new lease was lost too
      } else {
        this.end(error);
      }
    }
  }

  /** Detects when another client deregisters the instance or takes its ID. */
  async #look(lease: Lease, token: bigint): Promise<void> {
    const end = either(lease.signal, this.signal);
    const signal = end.signal;
    const question = { namespace: this.#namespace, ...this.#name(), token };
    const ends = follow(
      this.#connection,
      signal,
      async (call, wait) => {
        const answer = await this.#connection.unary(RegistryService.method.awaitInstance, { ...question, wait }, call);
        return answer.ended ? answer : undefined;
      },
      this.#connection.lasting(true),
    );
    try {
      for await (const { replaced } of ends) {
        if (await this.#connection.lasting(true).persist(signal, () => this.#connection.keeper.lives(lease))) {
          this.end(
            replaced
              ? FlotillaError.of("another process has registered with the same instance ID", { reason: "NAME_TAKEN" })
              : FlotillaError.of("the instance was deregistered", { reason: "INSTANCE_NOT_FOUND" }),
          );
          await this.#letGo(lease);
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
