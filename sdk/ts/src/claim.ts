import type { Any, Duration } from "@bufbuild/protobuf/wkt";
import type { CallOptions, Connection } from "./connection.js";
import { either } from "./ending.js";
import { FlotillaError, fromCall, invalid } from "./errors.js";
import { Holding } from "./holding.js";
import { lostLease } from "./keeper.js";
import type { Fence } from "./kv-options.js";
import type { Lasting } from "./lasting.js";
import { type Lease, Leases } from "./lease.js";
import { lossOf } from "./loss.js";
import { background, backoff, durationOf, pause } from "./time.js";

/** How long one call waits for its turn. Answers that are lost on the way are found out by the next one. */
const awaitMs = 15_000;
/** When an answer to such a call is surely lost. */
const awaitLostMs = 20_000;
/** How long a lock outlives a holder that has died. */
const ttlMsDefault = 15_000;
/** How long a caller who gives up is held up by telling the server. */
const leaveMs = 2000;

export type ClaimOptions = {
  /** Ends the wait. */
  readonly signal?: AbortSignal;
} & (
  | {
      /** After how long without a sign of its holder others may have it. Default: 15 s. */
      readonly ttlMs?: number;
      /**
       * How long before that it is told to be lost at the latest, for programs that need time to stop: up to half of
       * `ttlMs`. Default: 0.
       */
      readonly noticeMs?: number;
      readonly lease?: never;
    }
  | {
      /**
       * One that is held, to go with. Default: one of its own. If it cannot be given back it is free when the lease ends.
       */
      readonly lease: Lease;
      readonly ttlMs?: never;
      readonly noticeMs?: never;
    }
);

/** @internal A Line is how a lock or a leadership is asked for, awaited and given back. */
export interface Line {
  /** join takes a place under a request id, which makes a retry safe. */
  join(requestId: string, lease: bigint, options: CallOptions): Promise<{ token: bigint; waiting: boolean }>;
  /** wait returns whether there is still to wait after so long. */
  wait(token: bigint, wait: Duration, options: CallOptions): Promise<boolean>;
  leave(requestId: string, token: bigint, options: CallOptions): Promise<void>;
  /** loss asks when the token has lost what it holds. */
  loss(token: bigint): Any;
}

/** A lock or a leadership that is held. */
export class Claim extends Holding {
  /** The name of its namespace. */
  readonly namespace: string;
  /** Its name. */
  readonly name: string;
  /** The fencing token: greater than that of every holder before. */
  readonly token: bigint;
  readonly #lease: Lease;
  /** The lease has nothing else, and ends with it. */
  readonly #own: boolean;
  readonly #line: Line;
  readonly #connection: Connection;
  readonly #lost = () => this.end(this.#lease.lost);
  /** @internal until when others are kept out, however soon it is given back, by `performance.now`. */
  keptUntil = 0;
  /** How many transactions are under way that may give it back. */
  #leaving = 0;
  /** Why it is gone, if none of them has given it back. */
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
        this.#gone = lostLease(`the lease ${lease.id} does not have ${JSON.stringify(name)} any more`, why);
        this.#tellGone();
      }
    });
  }

  #tellGone(): void {
    if (this.#gone !== undefined && this.#leaving === 0) {
      this.end(this.#gone);
    }
  }

  /** For writes: they are refused once it is not held any more, also of a program that does not know yet. */
  get fence(): Fence {
    return { lock: this.name, token: this.token };
  }

  /** When it is told to be lost at the latest, unless its lease is renewed before: see `Lease.lostBy`. */
  get lostBy(): Date {
    return this.#lease.lostBy;
  }

  /** Gives it back. If that fails it is free after its time; to do it again does nothing. */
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
          .catch(() => {}); // or the lease ends, which may go on for long
      }
      throw error;
    } finally {
      await this.released();
    }
  }

  /**
   * runOut gives it back once its least time is over: by this program if it still runs then, and otherwise by the end of the lease,
   * which is renewed once more if it would end before.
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

  /** @internal does something that may give it back, and calls `released` then: it is not taken for lost meanwhile. */
  async whileLeaving<T>(act: () => Promise<T>): Promise<T> {
    this.#leaving++;
    try {
      return await act();
    } finally {
      this.#leaving--;
      this.#tellGone();
    }
  }

  /** @internal ends what is left of a claim that was given back, also by a transaction. */
  async released(): Promise<void> {
    this.end();
    this.#lease.signal.removeEventListener("abort", this.#lost);
    if (this.#own) {
      await this.#lease.release().catch(() => this.#lease.leave()); // it has nothing any more, and ends by itself
    }
  }
}

/** @internal What a claim is made of. */
export type Held = ConstructorParameters<typeof Claim>;

/** @internal take joins a line, and waits there over any outage until the claim is held, or `once` says not to wait. */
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
        await pause(backoff(places), options.signal); // whose lease has ended lines up again
      }
    }
  } finally {
    lasting.ends();
  }
}

/** @internal keptFor is a least time, checked. */
export function keptFor(atLeastMs: number, { ttlMs = ttlMsDefault, lease }: ClaimOptions): number {
  if (!(atLeastMs >= 0)) {
    throw invalid("cannot be negative", "atLeastMs");
  }
  if (atLeastMs > 0 && lease !== undefined) {
    throw invalid("needs a lease that the lock has for itself: leave lease out", "atLeastMs");
  }
  if (atLeastMs > ttlMs) {
    throw invalid(`can be ttlMs at most, which is ${ttlMs}: set a ttlMs of ${atLeastMs} or more`, "atLeastMs");
  }
  return atLeastMs;
}

function check({ ttlMs = ttlMsDefault, noticeMs = 0 }: ClaimOptions): void {
  if (noticeMs !== 0 && !(noticeMs > 0 && noticeMs <= ttlMs / 2)) {
    throw invalid(`must be 0 to ${ttlMs / 2}, half of ttlMs`, "noticeMs");
  }
}

/** A Place is one place in a line. */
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

  /** own says that the lease has nothing else. */
  get #own(): boolean {
    return this.#options.lease === undefined;
  }

  /** lost tells whether the place ended with its lease, though nobody gave it up, and another one can be taken. */
  async lost(failure: unknown): Promise<boolean> {
    const lease = this.#lease;
    if (!this.#own || lease === undefined || this.#options.signal?.aborted) {
      return false;
    }
    const reason = failure instanceof FlotillaError ? failure.reason : undefined;
    if (reason === "FENCING_TOKEN_STALE" && lease.lost === undefined) {
      // The lease may not know yet. If it lives then an administrator has put the caller out of the line.
      return !(await this.#lasting.persist(this.#options.signal, () => this.#connection.keeper.lives(lease)).catch(() => true));
    }
    return lease.lost !== undefined || reason === "LEASE_NOT_FOUND";
  }

  /** giveUp leaves the line, for a caller who waits no longer. */
  async giveUp(why: unknown): Promise<void> {
    const lease = this.#lease;
    if (this.#own) {
      await lease?.release().catch(() => lease.leave()); // the line is left with it, at the latest after its time
    } else if (lease !== undefined && (this.#token !== undefined || this.#options.signal?.aborted || fromCall(why).outcomeUnknown)) {
      const options = { timeoutMs: leaveMs };
      try {
        // Who does not know the token, because no answer came, asks again: the request is the same.
        const token = this.#token ?? (await this.#line.join(this.#joinId, lease.id, options)).token;
        await this.#line.leave(this.#connection.requestId(), token, options);
      } catch {
        // it is left with the lease
      }
    }
  }

  /** persist does something again and again until it is done, its error is final, or nobody waits any more. */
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
          throw this.#lease?.lost ?? lostLease("the lease was given back, and nothing can be held with it");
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
