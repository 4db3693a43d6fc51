import { create } from "@bufbuild/protobuf";
import { anyPack, timestampDate } from "@bufbuild/protobuf/wkt";
import { anySignal } from "./abort.js";
import type { CallOptions } from "./call.js";
import { acquireClaim, Claim, type ClaimOptions, checkMinHold, type WaitQueue } from "./claim.js";
import type { ClientProcess } from "./client-process.js";
import type { Connection } from "./connection.js";
import {
  AwaitLockRequestSchema,
  type LockClaim as LockClaimMessage,
  type Lock as LockMessage,
  LockService,
} from "./gen/flotilla/v1/lock_pb.js";
import { waitFor } from "./wait-for.js";

export type LockOptions = ClaimOptions & {
  /** Acquires a shared (read) lock, which other shared holders can hold at the same time. */
  readonly shared?: boolean;
  /**
   * Makes the lock a semaphore with this many permits, up to 1,000. All clients must use the same number.
   * Default: not a semaphore.
   */
  readonly permits?: number;
  /**
   * The minimum hold time, even if the lock is released earlier. Use it to run a short job once when several
   * machines start it at about the same time. At most `ttlMs`. If the process exits during this time, other clients
   * may wait up to `ttlMs` plus one second. Default: 0.
   */
  readonly atLeastMs?: number;
};

/** A held lock. */
export type Lock = Claim;

/** A holder or waiter of a lock. */
export interface LockClaim {
  /** The fencing token. */
  readonly token: bigint;
  /** The ID of the claim's lease. */
  readonly lease: bigint;
  /** Whether the claim is for a shared lock. */
  readonly shared: boolean;
  /** When it acquired the lock or started waiting. */
  readonly since: Date | undefined;
  /** The process that made the claim, if it reported itself. The server does not verify it. */
  readonly process?: ClientProcess;
  /** The credential that made the claim, as it appears in the audit log. The server records it. */
  readonly credential?: string;
}

/** The holders and waiters of a lock. */
export interface LockInfo {
  /** The lock's name. */
  readonly name: string;
  /** The number of permits, or 0 if the lock is not a semaphore. */
  readonly permits: number;
  /** Whether this is an election. If so, the holder is the leader. */
  readonly election: boolean;
  /** The holders, in request order. `list` returns only the first. */
  readonly holders: readonly LockClaim[];
  /** The number of holders. */
  readonly holderCount: number;
  /** The number of waiters. */
  readonly waiters: number;
  /** The first 100 waiters, in the order in which they will get the lock. Empty in results of `list`. */
  readonly line: readonly LockClaim[];
}

/** The locks and semaphores of a namespace. */
export class Locks {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /**
   * Acquires a lock. It waits, across outages, until the lock is granted or the signal aborts. Waiters are served
   * in order.
   *
   * ```ts
   * await using lock = await client.locks.acquire("reports");
   * await client.kv.put("reports/today", report, { fence: lock.fence });
   * ```
   */
  acquire(name: string, options: LockOptions = {}): Promise<Lock> {
    return this.#acquire(name, options, false);
  }

  /** Acquires a lock without waiting. Throws `LockHeldError` if another client holds it. */
  tryAcquire(name: string, options: LockOptions = {}): Promise<Lock> {
    return this.#acquire(name, options, true);
  }

  async #acquire(name: string, options: LockOptions, once: boolean): Promise<Lock> {
    const minHoldMs = checkMinHold(options.atLeastMs ?? 0, options);
    return acquireClaim(this.#connection, this.#namespace, name, this.#waitQueue(name, options, !once), options, once, (...held) => {
      const lock = new Claim(...held);
      lock.minHoldUntil = performance.now() + minHoldMs;
      return lock;
    });
  }

  /**
   * Runs `work` under a lock, and then releases it. The signal passed to `work` aborts when the lock is lost or
   * `options.signal` aborts.
   */
  async run<T>(name: string, work: (lock: Lock, signal: AbortSignal) => Promise<T>, options: LockOptions = {}): Promise<T> {
    const lock = await this.acquire(name, options);
    const end = anySignal(lock.signal, options.signal);
    try {
      return await work(lock, end.signal);
    } finally {
      end.leave();
      await lock.release();
    }
  }

  /** Returns the holders and waiters of a lock. */
  async get(name: string, options: CallOptions = {}): Promise<LockInfo> {
    const response = await this.#connection.unary(LockService.method.getLock, { namespace: this.#namespace, name }, options);
    return infoOf(name, response.lock);
  }

  /**
   * Removes all holders of a lock, or one holder or waiter, and returns the removed claims. They are notified
   * immediately, but the next holder may start before they have stopped. Only tenant administrators can call it.
   */
  async forceRelease(
    name: string,
    options: CallOptions & {
      /** The token of the holder or waiter to remove. Default: all holders. */
      readonly token?: bigint;
    } = {},
  ): Promise<LockClaim[]> {
    const request = { namespace: this.#namespace, requestId: this.#connection.requestId(), name, token: options.token ?? 0n };
    return (await this.#connection.unary(LockService.method.forceReleaseLock, request, options)).released.map(claimOf);
  }

  /** Lists the held locks, sorted by name. */
  async *list(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all names. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<LockInfo, void, undefined> {
    for (let last = ""; ;) {
      const request = { namespace: this.#namespace, prefix: options.prefix ?? "", after: last };
      const page = await this.#connection.unary(LockService.method.listLocks, request, options);
      for (const lock of page.locks) {
        yield infoOf(lock.name, lock);
        last = lock.name;
      }
      if (!page.more) {
        return;
      }
    }
  }

  #waitQueue(name: string, options: LockOptions, lineUp: boolean): WaitQueue {
    const namespace = this.#namespace;
    const service = LockService.method;
    return {
      join: (requestId, lease, call) => {
        const { shared = false, permits = 0 } = options;
        return this.#connection.unary(
          service.acquireLock,
          { namespace, requestId, name, lease, shared, permits, lineUp, process: this.#connection.process },
          call,
        );
      },
      wait: async (token, wait, call) => {
        const response = await waitFor(this.#connection, service.awaitLock, { namespace, name, token, wait }, call);
        return response.waiting;
      },
      leave: async (requestId, token, call) => {
        await this.#connection.unary(service.releaseLock, { namespace, requestId, name, token }, call);
      },
      loss: (token) => anyPack(AwaitLockRequestSchema, create(AwaitLockRequestSchema, { namespace, name, token, untilLost: true })),
    };
  }
}

function claimOf({ token, lease, shared, since, process, credential }: LockClaimMessage): LockClaim {
  return {
    token,
    lease,
    shared,
    since: since && timestampDate(since),
    ...(process && { process: { host: process.host, pid: process.pid, name: process.name } }),
    ...(credential && { credential }),
  };
}

function infoOf(name: string, lock: LockMessage | undefined): LockInfo {
  const { permits = 0, election = false, holders = [], holderCount = 0, waiterCount = 0, waiters = [] } = lock ?? {};
  return { name, permits, election, holders: holders.map(claimOf), holderCount, waiters: waiterCount, line: waiters.map(claimOf) };
}
