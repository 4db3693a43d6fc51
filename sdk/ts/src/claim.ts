import type { Any, Duration } from "@bufbuild/protobuf/wkt";
import { anySignal } from "./abort.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { FlotillaError, fromCall, invalid } from "./errors.js";
import type { Fence } from "./kv-options.js";
import { type Lease, Leases } from "./lease.js";
import { lostLease, renewerOf } from "./lease-renewer.js";
import { waitForLoss } from "./loss.js";
import { Resource } from "./resource.js";
import type { RetryLoop } from "./retry-loop.js";
import { background, backoff, durationOf, pause } from "./time.js";

/** The duration of one long poll. If a response is lost, the next poll detects the change. */
const awaitMs = 15_000;
/** The timeout after which the response to a long poll is considered lost. */
const awaitLostMs = 20_000;
/** How long a lock stays held after its holder crashes. */
const ttlMsDefault = 15_000;
/** The timeout for leaving the wait queue after the caller gives up. */
const leaveMs = 2000;

export type ClaimOptions = {
  /** Cancels the wait. */
  readonly signal?: AbortSignal;
} & (
  | {
      /** How long after the holder's last heartbeat another client can take over. Default: 15 s. */
      readonly ttlMs?: number;
      /**
       * Reports the loss at least this long before the TTL expires, so that the application has time to stop. At
       * most half of `ttlMs`. Default: 0.
       */
      readonly noticeMs?: number;
      readonly lease?: never;
    }
  | {
      /**
       * A held lease to attach the claim to. If releasing fails, the claim is freed when the lease ends. Default: a
       * dedicated lease.
       */
      readonly lease: Lease;
      readonly ttlMs?: never;
      readonly noticeMs?: never;
    }
);

/** @internal The calls that request, wait for and release a lock or leadership. */
export interface WaitQueue {
  /** Joins the wait queue. The request ID makes retries safe. */
  join(requestId: string, lease: bigint, options: CallOptions): Promise<{ token: bigint; waiting: boolean }>;
  /** Waits up to the given duration, and returns true if the claim is still waiting. */
  wait(token: bigint, wait: Duration, options: CallOptions): Promise<boolean>;
  leave(requestId: string, token: bigint, options: CallOptions): Promise<void>;
  /** Builds the request that waits until the token's claim is lost. */
  loss(token: bigint): Any;
}

/** A held lock or leadership. */
export class Claim extends Resource {
  /** The name of the namespace. */
  readonly namespace: string;
  /** The name of the lock or election. */
  readonly name: string;
  /** The fencing token, which is greater than the token of every previous holder. */
  readonly token: bigint;
  readonly #lease: Lease;
  /** Whether the lease is dedicated to this claim and ends with it. */
  readonly #ownsLease: boolean;
  readonly #waitQueue: WaitQueue;
  readonly #connection: Connection;
  readonly #lost = () => this.end(this.#lease.lost);
  /** @internal The end of the minimum hold time, on the `performance.now` clock. */
  minHoldUntil = 0;
  /** The number of in-flight transactions that may release the claim. */
  #releasing = 0;
  /** The loss to report, unless one of those transactions released the claim. */
  #pendingLoss: FlotillaError | undefined;

  /** @internal */
  constructor(connection: Connection, name: string, token: bigint, lease: Lease, ownsLease: boolean, waitQueue: WaitQueue) {
    super();
    this.namespace = lease.namespace;
    this.name = name;
    this.token = token;
    this.#connection = connection;
    this.#lease = lease;
    this.#ownsLease = ownsLease;
    this.#waitQueue = waitQueue;
    lease.signal.addEventListener("abort", this.#lost, { once: true });
    if (lease.signal.aborted) {
      this.#lost();
    }
    void waitForLoss(connection, waitQueue.loss(token), lease.ttlMs, this.signal).then((why) => {
      if (why !== undefined) {
        this.#pendingLoss = lostLease(`the lease ${lease.id} no longer holds ${JSON.stringify(name)}`, why);
        this.#reportLoss();
      }
    });
  }

  #reportLoss(): void {
    if (this.#pendingLoss !== undefined && this.#releasing === 0) {
      this.end(this.#pendingLoss);
    }
  }

  /** Pass this to writes. The server rejects them once the claim is lost, even if this process has not noticed yet. */
  get fence(): Fence {
    return { lock: this.name, token: this.token };
  }

  /** The latest time at which the claim is reported as lost, unless its lease is renewed first. See `Lease.lostBy`. */
  get lostBy(): Date {
    return this.#lease.lostBy;
  }

  /** Releases the claim. If the call fails, the claim is freed when its TTL expires. Further calls do nothing. */
  async release(options: CallOptions = {}): Promise<void> {
    if (this.signal.aborted) {
      return;
    }
    this.end();
    if (performance.now() < this.minHoldUntil) {
      return this.#releaseAfterMinHold(options);
    }
    const requestId = this.#connection.requestId();
    const leave = (call: CallOptions) => this.#waitQueue.leave(requestId, this.token, call);
    try {
      await leave(options);
    } catch (error) {
      if (!this.#ownsLease && (options.signal?.aborted || fromCall(error).outcomeUnknown)) {
        this.#connection
          .retryLoop(true)
          .retry(this.#lease.signal, () => leave({ signal: this.#lease.signal }))
          .catch(() => {}); // retry in the background, because the caller's lease may last a long time
      }
      throw error;
    } finally {
      await this.released();
    }
  }

  /**
   * Releases the claim after its minimum hold time. If the process exits first, the lease expires instead. The
   * lease is renewed once more if it would expire too early.
   */
  async #releaseAfterMinHold(options: CallOptions): Promise<void> {
    const lease = this.#lease;
    const leases = new Leases(this.#connection, this.namespace);
    try {
      if (lease.lostAt + lease.noticeMs < this.minHoldUntil) {
        await leases.keepAlive([lease.id], options);
      }
    } finally {
      lease.signal.removeEventListener("abort", this.#lost);
      lease.leave();
      background(() => void leases.revoke(lease.id).catch(() => {}), Math.max(0, this.minHoldUntil - performance.now()));
    }
  }

  /** @internal Runs an action that may release the claim and then call `released`. No loss is reported while it runs. */
  async whileReleasing<T>(action: () => Promise<T>): Promise<T> {
    this.#releasing++;
    try {
      return await action();
    } finally {
      this.#releasing--;
      this.#reportLoss();
    }
  }

  /** @internal Cleans up after the claim was released, either directly or by a transaction. */
  async released(): Promise<void> {
    this.end();
    this.#lease.signal.removeEventListener("abort", this.#lost);
    if (this.#ownsLease) {
      await this.#lease.release().catch(() => this.#lease.leave()); // nothing is attached, so it can simply expire
    }
  }
}

/** @internal The constructor arguments of a claim. */
export type ClaimArgs = ConstructorParameters<typeof Claim>;

/** @internal Joins a wait queue and waits, across outages, until the claim is held. With `once`, it does not wait. */
export async function acquireClaim<C extends Claim>(
  connection: Connection,
  namespace: string,
  name: string,
  waitQueue: WaitQueue,
  options: ClaimOptions,
  once: boolean,
  make: (...held: ClaimArgs) => C,
): Promise<C> {
  check(options);
  const retryLoop = connection.retryLoop();
  try {
    for (let attempts = 1; ; attempts++) {
      const waiter = new Waiter(connection, namespace, waitQueue, options, once, retryLoop);
      try {
        return make(...(await waiter.acquire(name)));
      } catch (failure) {
        const lost = !once && (await waiter.lost(failure));
        await waiter.giveUp(failure);
        options.signal?.throwIfAborted();
        if (!lost) {
          throw failure;
        }
        await pause(backoff(attempts), options.signal); // the lease expired, so join the wait queue again
      }
    }
  } finally {
    retryLoop.stop();
  }
}

/** @internal Validates and returns the minimum hold time. */
export function checkMinHold(atLeastMs: number, { ttlMs = ttlMsDefault, lease }: ClaimOptions): number {
  if (!(atLeastMs >= 0)) {
    throw invalid("cannot be negative", "atLeastMs");
  }
  if (atLeastMs > 0 && lease !== undefined) {
    throw invalid("requires a dedicated lease: omit the lease option", "atLeastMs");
  }
  if (atLeastMs > ttlMs) {
    throw invalid(`must not exceed ttlMs (${ttlMs}): set ttlMs to at least ${atLeastMs}`, "atLeastMs");
  }
  return atLeastMs;
}

function check({ ttlMs = ttlMsDefault, noticeMs = 0 }: ClaimOptions): void {
  if (noticeMs !== 0 && !(noticeMs > 0 && noticeMs <= ttlMs / 2)) {
    throw invalid(`must be between 0 and ${ttlMs / 2} (half of ttlMs)`, "noticeMs");
  }
}

/** One position in a wait queue. */
class Waiter {
  readonly #connection: Connection;
  readonly #leases: Leases;
  readonly #waitQueue: WaitQueue;
  readonly #options: ClaimOptions;
  readonly #once: boolean;
  readonly #retryLoop: RetryLoop;
  readonly #joinId: string;
  #lease: Lease | undefined;
  #token: bigint | undefined;

  constructor(connection: Connection, namespace: string, waitQueue: WaitQueue, options: ClaimOptions, once: boolean, retryLoop: RetryLoop) {
    this.#connection = connection;
    this.#retryLoop = retryLoop;
    this.#leases = new Leases(connection, namespace);
    this.#waitQueue = waitQueue;
    this.#options = options;
    this.#once = once;
    this.#joinId = connection.requestId();
  }

  async acquire(name: string): Promise<ClaimArgs> {
    this.#connection.closed.throwIfAborted(); // otherwise giveUp would join, only to leave again
    const { ttlMs = ttlMsDefault, noticeMs } = this.#options;
    const lease = this.#options.lease ?? (await this.#retry((options) => this.#leases.begin(ttlMs, options, noticeMs, true)));
    this.#lease = lease;
    const { token, waiting } = await this.#retry((options) => this.#waitQueue.join(this.#joinId, lease.id, options));
    this.#token = token;
    for (let still = waiting; still;) {
      still = await this.#retry(
        (options) => this.#waitQueue.wait(token, durationOf(this.#retryLoop.rejected ? 0 : awaitMs), options),
        awaitLostMs,
      );
    }
    while (this.#ownsLease && !renewerOf(this.#connection).hold(lease)) {
      await this.#retry(() => renewerOf(this.#connection).renew(lease));
      if (lease.lost) {
        throw lease.lost;
      }
    }
    return [this.#connection, name, token, lease, this.#ownsLease, this.#waitQueue];
  }

  /** Whether the lease is dedicated to this claim and ends with it. */
  get #ownsLease(): boolean {
    return this.#options.lease === undefined;
  }

  /** Reports whether the position was lost only because its lease expired, in which case the caller can join again. */
  async lost(failure: unknown): Promise<boolean> {
    const lease = this.#lease;
    if (!this.#ownsLease || lease === undefined || this.#options.signal?.aborted) {
      return false;
    }
    const reason = failure instanceof FlotillaError ? failure.reason : undefined;
    if (reason === "FENCING_TOKEN_STALE" && lease.lost === undefined) {
      // The expiry may not have been noticed yet. If the lease is alive, an administrator removed the caller from the
      // wait queue.
      return !(await this.#retryLoop.retry(this.#options.signal, () => renewerOf(this.#connection).isAlive(lease)).catch(() => true));
    }
    return lease.lost !== undefined || reason === "LEASE_NOT_FOUND";
  }

  /** Leaves the wait queue after the caller has stopped waiting, or has closed the client. */
  async giveUp(why: unknown): Promise<void> {
    const lease = this.#lease;
    const { closed } = this.#connection;
    const options = { timeoutMs: leaveMs, afterClose: true };
    const interrupted = this.#options.signal?.aborted || closed.aborted;
    if (this.#ownsLease) {
      await lease?.release().catch(() => lease.leave()); // the position ends with the lease, at the latest after the TTL
      if (lease !== undefined && closed.aborted) {
        await this.#leases.revoke(lease.id, options).catch(() => {});
      }
    } else if (lease !== undefined && (this.#token !== undefined || interrupted || fromCall(why).outcomeUnknown)) {
      try {
        // If the response with the token was lost, repeat the same request to get it.
        const token = this.#token ?? (await this.#waitQueue.join(this.#joinId, lease.id, options)).token;
        await this.#waitQueue.leave(this.#connection.requestId(), token, options);
      } catch {
        // The position is freed when the lease ends.
      }
    }
  }

  /** Retries until the attempt succeeds, fails permanently, or the caller stops waiting. */
  async #retry<T>(attempt: (options: CallOptions) => Promise<T>, timeoutMs?: number): Promise<T> {
    const leased = this.#lease?.signal;
    const end = anySignal(this.#connection.closed, this.#options.signal, leased);
    try {
      return await this.#retryUntil(end.signal, leased, attempt, timeoutMs);
    } finally {
      end.leave();
    }
  }

  async #retryUntil<T>(
    signal: AbortSignal,
    leased: AbortSignal | undefined,
    attempt: (options: CallOptions) => Promise<T>,
    timeoutMs?: number,
  ): Promise<T> {
    const options: CallOptions = { signal, ...(timeoutMs !== undefined && { timeoutMs }) };
    for (;;) {
      try {
        const result = await attempt(options);
        this.#retryLoop.succeeded();
        return result;
      } catch (failure) {
        this.#options.signal?.throwIfAborted();
        if (leased?.aborted) {
          throw this.#lease?.lost ?? lostLease("the lease has already been released");
        }
        if (this.#once) {
          throw failure;
        }
        await this.#retryLoop.backOff(failure, signal);
        this.#options.signal?.throwIfAborted();
      }
    }
  }
}
