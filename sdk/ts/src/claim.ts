import type { Any, Duration } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { either } from "./ending.js";
import { FlotillaError, fromCall, invalid } from "./errors.js";
import { Holding } from "./holding.js";
import { lostLease } from "./keeper.js";
import type { Fence } from "./kv-options.js";
import type { Lasting } from "./lasting.js";
import { type Lease, Leases } from "./lease.js";
import { lossOf } from "./loss.js";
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
export interface Line {
  /** Joins the wait queue. The request ID makes retries safe. */
  join(requestId: string, lease: bigint, options: CallOptions): Promise<{ token: bigint; waiting: boolean }>;
  /** Waits up to the given duration, and returns true if the claim is still waiting. */
  wait(token: bigint, wait: Duration, options: CallOptions): Promise<boolean>;
  leave(requestId: string, token: bigint, options: CallOptions): Promise<void>;
  /** Builds the request that waits until the token's claim is lost. */
  loss(token: bigint): Any;
}

/** A held lock or leadership. */
export class Claim extends Holding {
  /** The name of the namespace. */
  readonly namespace: string;
  /** The name of the lock or election. */
  readonly name: string;
  /** The fencing token, which is greater than the token of every previous holder. */
  readonly token: bigint;
  readonly #lease: Lease;
  /** Whether the lease is dedicated to this claim and ends with it. */
  readonly #own: boolean;
  readonly #line: Line;
  readonly #connection: Connection;
  readonly #lost = () => this.end(this.#lease.lost);
  /** @internal The end of the minimum hold time, on the `performance.now` clock. */
  keptUntil = 0;
  /** The number of in-flight transactions that may release the claim. */
  #leaving = 0;
  /** The loss to report, unless one of those transactions released the claim. */
  #gone: FlotillaError | undefined;

  /** @internal */
  constructor(connection: Connection, name: string, token: bigint, lease: Lease, own: boolean, line: Line) {
    super();
    this.namespace = lease.namespace;
    this.name = name;
    this.token = token;
    this.#connection = connection;
    this.#lease = lease;
    this.#own = own;
    this.#line = line;
    lease.signal.addEventListener("abort", this.#lost, { once: true });
    if (lease.signal.aborted) {
      this.#lost();
    }
    void lossOf(connection, line.loss(token), lease.ttlMs, this.signal).then((why) => {
      if (why !== undefined) {
        this.#gone = lostLease(`the lease ${lease.id} no longer holds ${JSON.stringify(name)}`, why);
        this.#tellGone();
      }
    });
  }

  #tellGone(): void {
    if (this.#gone !== undefined && this.#leaving === 0) {
      this.end(this.#gone);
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
    if (performance.now() < this.keptUntil) {
      return this.#runOut(options);
    }
    const requestId = this.#connection.requestId();
    const leave = (call: CallOptions) => this.#line.leave(requestId, this.token, call);
    try {
      await leave(options);
    } catch (error) {
      if (!this.#own && (options.signal?.aborted || fromCall(error).outcomeUnknown)) {
        this.#connection
          .lasting(true)
          .persist(this.#lease.signal, () => leave({ signal: this.#lease.signal }))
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
  async #runOut(options: CallOptions): Promise<void> {
    const lease = this.#lease;
    const leases = new Leases(this.#connection, this.namespace);
    try {
      if (lease.lostAt + lease.noticeMs < this.keptUntil) {
        await leases.keepAlive([lease.id], options);
      }
    } finally {
      lease.signal.removeEventListener("abort", this.#lost);
      lease.leave();
      background(() => void leases.revoke(lease.id).catch(() => {}), Math.max(0, this.keptUntil - performance.now()));
    }
  }

  /** @internal Runs an action that may release the claim and then call `released`. No loss is reported while it runs. */
  async whileLeaving<T>(act: () => Promise<T>): Promise<T> {
    this.#leaving++;
    try {
      return await act();
    } finally {
      this.#leaving--;
      this.#tellGone();
    }
  }

  /** @internal Cleans up after the claim was released, either directly or by a transaction. */
  async released(): Promise<void> {
    this.end();
    this.#lease.signal.removeEventListener("abort", this.#lost);
    if (this.#own) {
      await this.#lease.release().catch(() => this.#lease.leave()); // nothing is attached, so it can simply expire
    }
  }
}

/** @internal The constructor arguments of a claim. */
export type Held = ConstructorParameters<typeof Claim>;

/** @internal Joins a wait queue and waits, across outages, until the claim is held. With `once`, it does not wait. */
export async function take<C extends Claim>(
  connection: Connection,
  namespace: string,
  name: string,
  line: Line,
  options: ClaimOptions,
  once: boolean,
  make: (...held: Held) => C,
): Promise<C> {
  check(options);
  const lasting = connection.lasting();
  try {
    for (let places = 1; ; places++) {
      const place = new Place(connection, namespace, line, options, once, lasting);
      try {
        return make(...(await place.stand(name)));
      } catch (failure) {
        const lost = !once && (await place.lost(failure));
        await place.giveUp(failure);
        options.signal?.throwIfAborted();
        if (!lost) {
          throw failure;
        }
        await pause(backoff(places), options.signal); // the lease expired, so join the wait queue again
      }
    }
  } finally {
    lasting.ends();
  }
}

/** @internal Validates and returns the minimum hold time. */
export function keptFor(atLeastMs: number, { ttlMs = ttlMsDefault, lease }: ClaimOptions): number {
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
class Place {
  readonly #connection: Connection;
  readonly #leases: Leases;
  readonly #line: Line;
  readonly #options: ClaimOptions;
  readonly #once: boolean;
  readonly #lasting: Lasting;
  readonly #joinId: string;
  #lease: Lease | undefined;
  #token: bigint | undefined;

  constructor(connection: Connection, namespace: string, line: Line, options: ClaimOptions, once: boolean, lasting: Lasting) {
    this.#connection = connection;
    this.#lasting = lasting;
    this.#leases = new Leases(connection, namespace);
    this.#line = line;
    this.#options = options;
    this.#once = once;
    this.#joinId = connection.requestId();
  }

  async stand(name: string): Promise<Held> {
    const { ttlMs = ttlMsDefault, noticeMs } = this.#options;
    const lease = this.#options.lease ?? (await this.#persist((options) => this.#leases.begin(ttlMs, options, noticeMs, true)));
    this.#lease = lease;
    const { token, waiting } = await this.#persist((options) => this.#line.join(this.#joinId, lease.id, options));
    this.#token = token;
    for (let still = waiting; still; ) {
      still = await this.#persist(
        (options) => this.#line.wait(token, durationOf(this.#lasting.refused ? 0 : awaitMs), options),
        awaitLostMs,
      );
    }
    while (this.#own && !this.#connection.keeper.hold(lease)) {
      await this.#persist(() => this.#connection.keeper.renew(lease));
      if (lease.lost) {
        throw lease.lost;
      }
    }
    return [this.#connection, name, token, lease, this.#own, this.#line];
  }

  /** Whether the lease is dedicated to this claim and ends with it. */
  get #own(): boolean {
    return this.#options.lease === undefined;
  }

  /** Reports whether the position was lost only because its lease expired, in which case the caller can join again. */
  async lost(failure: unknown): Promise<boolean> {
    const lease = this.#lease;
    if (!this.#own || lease === undefined || this.#options.signal?.aborted) {
      return false;
    }
    const reason = failure instanceof FlotillaError ? failure.reason : undefined;
    if (reason === "FENCING_TOKEN_STALE" && lease.lost === undefined) {
      // The expiry may not have been noticed yet. If the lease is alive, an administrator removed the caller from the
      // wait queue.
      return !(await this.#lasting.persist(this.#options.signal, () => this.#connection.keeper.lives(lease)).catch(() => true));
    }
    return lease.lost !== undefined || reason === "LEASE_NOT_FOUND";
  }

  /** Leaves the wait queue after the caller has stopped waiting. */
  async giveUp(why: unknown): Promise<void> {
    const lease = this.#lease;
    if (this.#own) {
      await lease?.release().catch(() => lease.leave()); // the position ends with the lease, at the latest after the TTL
    } else if (lease !== undefined && (this.#token !== undefined || this.#options.signal?.aborted || fromCall(why).outcomeUnknown)) {
      const options = { timeoutMs: leaveMs };
      try {
        // If the response with the token was lost, repeat the same request to get it.
        const token = this.#token ?? (await this.#line.join(this.#joinId, lease.id, options)).token;
        await this.#line.leave(this.#connection.requestId(), token, options);
      } catch {
        // The position is freed when the lease ends.
      }
    }
  }

  /** Retries until the attempt succeeds, fails permanently, or the caller stops waiting. */
  async #persist<T>(attempt: (options: CallOptions) => Promise<T>, timeoutMs?: number): Promise<T> {
    const leased = this.#lease?.signal;
    const end = either(this.#connection.closed, this.#options.signal, leased);
    try {
      return await this.#persistUntil(end.signal, leased, attempt, timeoutMs);
    } finally {
      end.leave();
    }
  }

  async #persistUntil<T>(
    signal: AbortSignal,
    leased: AbortSignal | undefined,
    attempt: (options: CallOptions) => Promise<T>,
    timeoutMs?: number,
  ): Promise<T> {
    const options: CallOptions = { signal, ...(timeoutMs !== undefined && { timeoutMs }) };
    for (;;) {
      try {
        const result = await attempt(options);
        this.#lasting.works();
        return result;
      } catch (failure) {
        this.#options.signal?.throwIfAborted();
        if (leased?.aborted) {
          throw this.#lease?.lost ?? lostLease("the lease has already been released");
        }
        if (this.#once) {
          throw failure;
        }
        await this.#lasting.outlast(failure, signal);
        this.#options.signal?.throwIfAborted();
      }
    }
  }
}
