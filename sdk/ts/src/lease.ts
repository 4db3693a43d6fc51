import { decode } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { LeaseService } from "./gen/flotilla/v1/lease_pb.js";
import { lostLease, renewerOf } from "./lease-renewer.js";
import { Resource } from "./resource.js";
import { durationOf, msOf } from "./time.js";

/** The state of a lease. */
export interface LeaseInfo {
  /** The lease ID. */
  readonly id: bigint;
  /** How long the lease lasts without renewal. */
  readonly ttlMs: number;
  /** The time until the lease expires. */
  readonly remainingMs: number;
  /** The attached keys. */
  readonly keys: string[];
}

export interface GrantOptions extends CallOptions {
  /** The lease ID, which must be positive. Default: chosen by the server. */
  readonly id?: bigint;
  /** An idempotency key. If your application retries with the same ID, the request is applied only once. */
  readonly requestId?: string;
}

/** A held lease. The client renews it until it is released or the client is closed. */
export class Lease extends Resource {
  /** The lease ID. Pass it to `put` to delete a key when the lease ends. */
  readonly id: bigint;
  /** How long the lease lasts without renewal. */
  readonly ttlMs: number;
  /** @internal */
  readonly namespace: string;
  /** @internal How long before its expiry the lease is reported as lost. */
  readonly noticeMs: number;
  /** @internal When the lease will be reported as lost, on the `performance.now` clock. Each renewal advances it. */
  lostAt = 0;
  readonly #connection: Connection;

  /** @internal */
  constructor(connection: Connection, namespace: string, id: bigint, ttlMs: number, noticeMs = 0) {
    super();
    this.#connection = connection;
    this.namespace = namespace;
    this.id = id;
    this.ttlMs = ttlMs;
    this.noticeMs = noticeMs;
  }

  /**
   * The latest time at which the lease is reported as lost. Each renewal advances it. An external watchdog can
   * enforce this deadline even if the process is paused.
   */
  get lostBy(): Date {
    return new Date(Date.now() + this.lostAt - performance.now());
  }

  /** Revokes the lease and deletes its keys. */
  async release(options: CallOptions = {}): Promise<void> {
    if (this.signal.aborted) {
      return;
    }
    this.leave();
    await new Leases(this.#connection, this.namespace).revoke(this.id, options);
  }

  /** Stops renewing the lease. It expires after its TTL, unless another process resumes it. */
  leave(): void {
    renewerOf(this.#connection).drop(this);
    this.end();
  }
}

/**
 * The leases of a namespace. A lease expires unless it is renewed. Keys, locks and service instances can be
 * attached to it.
 */
export class Leases {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /** Grants a lease and renews it automatically. */
  async hold(ttlMs: number, options: GrantOptions = {}): Promise<Lease> {
    return this.begin(ttlMs, options);
  }

  /** @internal `waiting` is true if the lease initially backs only a waiting claim. See `LeaseRenewer`. */
  async begin(ttlMs: number, options: GrantOptions, noticeMs = 0, waiting = false): Promise<Lease> {
    const requestedAt = performance.now();
    const granted = await this.grant(ttlMs, options);
    const lease = new Lease(this.#connection, this.#namespace, granted.id, granted.ttlMs, noticeMs);
    renewerOf(this.#connection).add(lease, requestedAt, waiting);
    return lease;
  }

  /** Resumes renewing an existing lease, for example after a restart. */
  async resume(id: bigint, options: CallOptions = {}): Promise<Lease> {
    const requestedAt = performance.now();
    const [ttlMs] = await this.keepAlive([id], options);
    if (!ttlMs) {
      throw lostLease(`the lease ${id} does not exist or has expired`);
    }
    const lease = new Lease(this.#connection, this.#namespace, id, ttlMs);
    renewerOf(this.#connection).add(lease, requestedAt);
    return lease;
  }

  /** Grants a lease without renewing it. Use `hold` for automatic renewal. The TTL is rounded up to whole seconds. */
  async grant(
    ttlMs: number,
    options: GrantOptions = {},
  ): Promise<{
    /** The lease ID. */
    id: bigint;
    /** The granted TTL. */
    ttlMs: number;
  }> {
    const requestId = options.requestId ?? this.#connection.requestId();
    const request = { namespace: this.#namespace, requestId, id: options.id ?? 0n, ttl: durationOf(ttlMs) };
    const response = await this.#connection.unary(LeaseService.method.grantLease, request, options);
    return { id: response.id, ttlMs: msOf(response.ttl) };
  }

  /** Renews leases. Returns the new TTL of each lease in milliseconds, or 0 if it no longer exists. */
  async keepAlive(ids: readonly bigint[], options: CallOptions = {}): Promise<number[]> {
    const response = await this.#connection.unary(LeaseService.method.keepAlive, { namespace: this.#namespace, ids: [...ids] }, options);
    return response.leases.map((kept) => msOf(kept.ttl));
  }

  /** Revokes a lease and deletes its keys. */
  async revoke(
    id: bigint,
    options: CallOptions = {},
  ): Promise<{
    /** The revision at which its keys were removed. */
    revision: bigint;
    /** The number of deleted keys. */
    deleted: bigint;
  }> {
    const request = { namespace: this.#namespace, requestId: this.#connection.requestId(), id };
    const { revision, deleted } = await this.#connection.unary(LeaseService.method.revokeLease, request, options);
    return { revision, deleted };
  }

  /** Returns a lease's TTL and keys. */
  async get(id: bigint, options: CallOptions = {}): Promise<LeaseInfo> {
    const found = await this.#connection.unary(LeaseService.method.getLease, { namespace: this.#namespace, id, keys: true }, options);
    return { id: found.id, ttlMs: msOf(found.grantedTtl), remainingMs: msOf(found.remainingTtl), keys: found.keys.map(decode) };
  }

  /** Lists the namespace's lease IDs in ascending order. */
  async *list(options: CallOptions = {}): AsyncGenerator<bigint, void, undefined> {
    for (let afterId = 0n; ;) {
      const page = await this.#connection.unary(LeaseService.method.listLeases, { namespace: this.#namespace, afterId }, options);
      yield* page.ids;
      if (!page.more) {
        return;
      }
      afterId = page.ids.at(-1) ?? afterId;
    }
  }
}
