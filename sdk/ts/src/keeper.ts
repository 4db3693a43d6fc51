import type { Caller } from "./call.js";
import { FlotillaError, fromCall } from "./errors.js";
import { LeaseService } from "./gen/flotilla/v1/lease_pb.js";
import { background, backoff, msOf } from "./time.js";

/** The maximum number of leases to renew in one request. */
const renewedMax = 10_000;

/** The part of a `Lease` that renewal uses. */
export interface RenewableLease {
  readonly namespace: string;
  readonly id: bigint;
  readonly ttlMs: number;
  readonly noticeMs: number;
  readonly lost: FlotillaError | undefined;
  lostAt: number;
  end(lost?: FlotillaError): void;
}

/** The renewal state of a lease. Times are on the `performance.now` clock. */
interface Kept {
  readonly lease: RenewableLease;
  /** When the next renewal is due. */
  renewAt: number;
  /** Whether the lease only backs a waiting claim. It owns nothing yet, so it is lost only when the server says so. */
  waiting: boolean;
  renewing: boolean;
  failures: number;
  error: FlotillaError | undefined;
}

/**
 * Keeps the leases of a client alive, using one timer.
 *
 * A lease is reported as lost no later than its TTL, minus the holder's notice period, after the last successful
 * renewal was sent. The server starts counting later, so no other client can take over before the loss is reported.
 *
 * Each lease is renewed after a third of its TTL, so two attempts can fail.
 */
export class Keeper {
  readonly #connection: Caller;
  readonly #kept = new Map<RenewableLease, Kept>();
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(connection: Caller) {
    this.#connection = connection;
    connection.closed.addEventListener("abort", () => {
      for (const lease of [...this.#kept.keys()]) {
        this.drop(lease);
        lease.end(fromCall(connection.closed.reason));
      }
    });
  }

  /** Starts renewing a lease. `requestedAt` is when the request that granted it was sent. */
  add(lease: RenewableLease, asked: number, waiting = false): void {
    lease.lostAt = asked + lease.ttlMs - lease.noticeMs;
    this.#kept.set(lease, {
      lease,
      renewAt: asked + lease.ttlMs / 3,
      waiting,
      renewing: false,
      failures: 0,
      error: undefined,
    });
    this.#plan();
  }

  /** Starts enforcing the lease's local deadline. Returns false, and does nothing, if too little time remains. */
  hold(lease: RenewableLease): boolean {
    const kept = this.#kept.get(lease);
    if (kept === undefined || lease.lostAt - performance.now() < (lease.ttlMs - lease.noticeMs) / 4) {
      return false;
    }
    kept.waiting = false;
    this.#plan();
    return true;
  }

  drop(lease: RenewableLease): void {
    this.#kept.delete(lease);
    this.#plan();
  }

  /** Renews a lease immediately. */
  async renew(lease: RenewableLease): Promise<void> {
    const kept = this.#kept.get(lease);
    if (kept !== undefined) {
      await this.#renew(lease.namespace, [kept]);
    }
  }

  /** Asks the server whether a lease is alive, and marks it as lost if it is not. */
  async lives(lease: RenewableLease): Promise<boolean> {
    const kept = this.#kept.get(lease);
    await this.renew(lease);
    if (kept?.failures) {
      throw kept.error;
    }
    return this.#kept.has(lease);
  }

  #plan(): void {
    clearTimeout(this.#timer);
    let next = Number.POSITIVE_INFINITY;
    for (const kept of this.#kept.values()) {
      next = Math.min(next, kept.waiting ? next : kept.lease.lostAt, kept.renewing ? next : kept.renewAt);
    }
    if (next < Number.POSITIVE_INFINITY) {
      this.#timer = background(() => this.#look(), Math.max(0, next - performance.now()));
    }
  }

  /** Renews the leases that are due, and marks overdue leases as lost. */
  #look(): void {
    const now = performance.now();
    const due = new Map<string, Kept[]>();
    for (const kept of this.#kept.values()) {
      if (!kept.waiting && kept.lease.lostAt <= now) {
        this.#kept.delete(kept.lease);
        kept.lease.end(lostLease(`the lease ${kept.lease.id} could not be renewed in time`, kept.error));
      } else if (!kept.renewing && kept.renewAt <= now) {
        const line = due.get(kept.lease.namespace) ?? [];
        line.push(kept);
        due.set(kept.lease.namespace, line);
      }
    }
    for (const [namespace, line] of due) {
      for (let i = 0; i < line.length; i += renewedMax) {
        void this.#renew(namespace, line.slice(i, i + renewedMax));
      }
    }
    this.#plan();
  }

  async #renew(namespace: string, line: Kept[]): Promise<void> {
    for (const kept of line) {
      kept.renewing = true;
    }
    const asked = performance.now();
    const timeoutMs = Math.max(1000, ...line.map((kept) => kept.lease.ttlMs / 3));
    try {
      const ids = line.map((kept) => kept.lease.id);
      const answer = await this.#connection.unary(LeaseService.method.keepAlive, { namespace, ids }, { timeoutMs });
      line.forEach((kept, i) => {
        const ttlMs = msOf(answer.leases[i]?.ttl);
        if (ttlMs === 0) {
          this.#kept.delete(kept.lease);
          kept.lease.end(lostLease(`the lease ${kept.lease.id} does not exist or has expired`));
          return;
        }
        kept.failures = 0;
        kept.renewAt = asked + ttlMs / 3;
        kept.lease.lostAt = asked + ttlMs - kept.lease.noticeMs;
      });
    } catch (failure) {
      const error = fromCall(failure);
      for (const kept of line) {
        kept.failures++;
        kept.error = error;
        kept.renewAt = performance.now() + Math.max(error.retryAfter ?? 0, backoff(kept.failures + 5));
      }
    } finally {
      for (const kept of line) {
        kept.renewing = false;
      }
      this.#plan();
    }
  }
}

export function lostLease(message: string, cause?: unknown): FlotillaError {
  return FlotillaError.of(message, { reason: "LEASE_NOT_FOUND", cause });
}
