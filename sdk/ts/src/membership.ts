import { anySignal } from "./abort.js";
import type { Connection } from "./connection.js";
import { FlotillaError, fromCall, report } from "./errors.js";
import { follow } from "./follow.js";
import { type AwaitAssignmentResponse, WorkGroupService } from "./gen/flotilla/v1/workgroup_pb.js";
import { type Lease, Leases } from "./lease.js";
import type { Partition, Work, WorkOptions } from "./partition.js";
import { isPermanent } from "./permanent.js";
import type { RetryLoop } from "./retry-loop.js";
import { durationOf, handlerBackoffMs, msOf, pause } from "./time.js";
import { waitFor } from "./wait-for.js";

/** How long a crashed worker keeps its partitions. */
export const ttlMsDefault = 15_000;
/** How long a handler must run for its backoff to reset. */
const backoffResetMs = 5 * 60_000;

/** A partition that this worker owns. */
interface Running {
  readonly stop: AbortController;
  ended: boolean;
  /** Whether the partition moves to another worker once its handler returns. */
  revoked: boolean;
  progressed: boolean;
  /** Whether the handler has failed and is waiting for a retry. This counts as making progress. */
  backingOff: boolean;
}

/** A worker's membership in a group. It lasts until its lease is lost or the worker stops. */
export class Membership {
  token = 0n;
  readonly #connection: Connection;
  readonly #namespace: string;
  readonly #group: string;
  readonly #work: Work;
  readonly #options: WorkOptions;
  readonly #retryLoop: RetryLoop;
  /** The owned partitions, by fencing token. */
  readonly #running = new Map<bigint, Running>();
  readonly #working = new Set<Promise<void>>();
  readonly #over = new AbortController();
  #failure: { readonly error: unknown } | undefined;
  #progressWithin = 0;
  #reporting: ReturnType<typeof setTimeout> | undefined;

  constructor(connection: Connection, namespace: string, group: string, work: Work, options: WorkOptions, retryLoop: RetryLoop) {
    this.#connection = connection;
    this.#namespace = namespace;
    this.#group = group;
    this.#work = work;
    this.#options = options;
    this.#retryLoop = retryLoop;
  }

  /** Runs until the membership ends, and returns whether the worker should rejoin. */
  async serve(worker: string, formerToken: bigint): Promise<boolean> {
    const options = this.#options;
    const lease = await this.#begin();
    if (lease === undefined) {
      return false;
    }
    const ending = anySignal(lease.signal, this.#over.signal, options.signal);
    const ends = ending.signal;
    let lost = false;
    try {
      const request = { ...this.#change(), worker, lease: lease.id, partitions: options.partitions ?? 0, formerToken };
      const joined = await this.#retryLoop.retry(ends, () =>
        this.#connection.unary(WorkGroupService.method.joinWorkGroup, request, { signal: ends }),
      );
      this.token = joined.token;
      await this.#follow(ends);
    } catch (failure) {
      if (!options.signal?.aborted && this.#failure === undefined) {
        const error = fromCall(failure);
        lost = lease.lost !== undefined || error.reason === "LEASE_NOT_FOUND" || error.reason === "FENCING_TOKEN_STALE";
        if (!lost) {
          this.#failure = { error };
        }
      }
    }
    for (const { stop } of this.#running.values()) {
      stop.abort(ends.reason);
    }
    this.#stopReporting();
    await Promise.all(this.#working);
    ending.leave();
    await this.#leave(lease, options.forGood ?? false);
    if (this.#failure !== undefined) {
      throw this.#failure.error;
    }
    return (lost || lease.lost !== undefined) && !options.signal?.aborted;
  }

  /** Acquires a lease, retrying across outages. Returns undefined if the worker stops first. */
  async #begin(): Promise<Lease | undefined> {
    const { ttlMs = ttlMsDefault, noticeMs = ttlMs / 3, signal } = this.#options;
    try {
      const leases = new Leases(this.#connection, this.#namespace);
      return await this.#retryLoop.retry(signal, () => leases.begin(ttlMs, signal ? { signal } : {}, noticeMs));
    } catch (error) {
      if (signal?.aborted) {
        return undefined;
      }
      throw error;
    }
  }

  async #follow(ends: AbortSignal): Promise<void> {
    let known: bigint | undefined;
    const assignments = follow(
      this.#connection,
      ends,
      async (call, wait) => {
        const request = { namespace: this.#namespace, name: this.#group, token: this.token, wait };
        const query = { ...request, ...(known !== undefined && { knownVersion: known }) };
        const response = await waitFor(this.#connection, WorkGroupService.method.awaitAssignment, query, call);
        if (response.version === known) {
          return undefined;
        }
        known = response.version;
        return response;
      },
      this.#retryLoop,
    );
    for await (const assignment of assignments) {
      if (assignment.replaced) {
        throw FlotillaError.of("another process has joined with the same worker name", { reason: "NAME_TAKEN" });
      }
      this.#apply(assignment);
    }
  }

  #apply({ partitions, settings }: AwaitAssignmentResponse): void {
    const still = new Set(partitions.map(({ token }) => token));
    for (const { number, token, release } of partitions) {
      const running = this.#running.get(token) ?? this.#start(number, token, release);
      if (release) {
        running.revoked = true;
        running.stop.abort(new DOMException("the partition is being reassigned", "AbortError"));
      }
    }
    for (const [token, running] of this.#running) {
      if (!still.has(token)) {
        running.stop.abort(new DOMException("the partition was reassigned", "AbortError"));
        this.#running.delete(token);
      }
    }
    this.#expect(msOf(settings?.progressWithin));
    void this.#release();
  }

  #start(number: number, token: bigint, released: boolean): Running {
    const running: Running = { stop: new AbortController(), ended: released, revoked: released, progressed: true, backingOff: false };
    this.#running.set(token, running);
    if (!released) {
      const partition = {
        number,
        fence: { lock: `${this.#group}/${number}`, token },
        group: this.#group,
        worker: this.token,
        progress: () => {
          running.progressed = true;
        },
      };
      const work = this.#runHandler(partition, running);
      this.#working.add(work);
      void work.finally(() => this.#working.delete(work));
    }
    return running;
  }

  /** Runs and retries the handler until it returns, its partition is reassigned, or it fails permanently. */
  async #runHandler(partition: Partition, running: Running): Promise<void> {
    const { signal } = running.stop;
    for (let failures = 1; !signal.aborted; failures++) {
      const begun = performance.now();
      try {
        await this.#work(partition, signal);
        break;
      } catch (error) {
        if (signal.aborted) {
          break;
        }
        if (isPermanent(error)) {
          this.#failure ??= { error };
          this.#over.abort(error);
          break;
        }
        if (performance.now() - begun > backoffResetMs) {
          failures = 1; // unrelated to the previous failure
        }
        report(this.#options.onError ?? logFailure, error, partition);
        running.backingOff = true;
        await pause(this.#handlerBackoffMs(failures, partition), signal);
        running.backingOff = false;
        running.progressed = true;
      }
    }
    running.ended = true;
    void this.#release();
  }

  #handlerBackoffMs(failures: number, partition: Partition): number {
    const { backoffMs = handlerBackoffMs, onError } = this.#options;
    try {
      return backoffMs(failures);
    } catch (error) {
      report(onError, error, partition);
      return handlerBackoffMs(failures);
    }
  }

  /**
   * Releases reassigned partitions whose handlers have stopped. On failure, the next change or the end of the lease
   * releases them.
   */
  async #release(): Promise<void> {
    const partitionTokens = [...this.#running].filter(([, { ended, revoked }]) => ended && revoked).map(([token]) => token);
    if (partitionTokens.length === 0) {
      return;
    }
    for (const token of partitionTokens) {
      this.#running.delete(token);
    }
    const request = { ...this.#change(), token: this.token, partitionTokens };
    await this.#connection.unary(WorkGroupService.method.releasePartitions, request, { timeoutMs: 60_000 }).catch(() => {});
  }

  /** Starts or stops progress reports, according to the group's settings. */
  #expect(progressWithin: number): void {
    if (progressWithin === this.#progressWithin) {
      return;
    }
    this.#progressWithin = progressWithin;
    this.#stopReporting();
    for (const one of this.#running.values()) {
      one.progressed = true;
    }
    if (progressWithin > 0) {
      this.#report(performance.now(), 0); // let the server know that this worker reports progress
    }
  }

  #stopReporting(): void {
    clearTimeout(this.#reporting);
    this.#reporting = undefined;
  }

  /** Reports progress periodically, as long as all partitions make progress. */
  #report(progressed: number, afterMs: number): void {
    const within = this.#progressWithin;
    const reporting = setTimeout(async () => {
      const all = [...this.#running.values()];
      let last = progressed;
      if (all.every((one) => one.ended || one.backingOff || one.progressed)) {
        const requestedAt = performance.now();
        const request = { ...this.#change(), token: this.token, progressWithin: durationOf(within) };
        try {
          await this.#connection.unary(WorkGroupService.method.reportProgress, request, { timeoutMs: within / 8 });
          last = requestedAt;
          for (const one of all) {
            one.progressed = false;
          }
        } catch {
          // The next report follows soon.
        }
      }
      if (this.#reporting !== reporting) {
        return; // the settings changed, or the worker stopped
      }
      if (performance.now() - last > (within * 3) / 4) {
        this.#over.abort(FlotillaError.of("a partition did not report progress in time", { reason: "FENCING_TOKEN_STALE" }));
      } else {
        this.#report(last, within / 8);
      }
    }, afterMs);
    this.#reporting = reporting;
  }

  async #leave(lease: Lease, forGood: boolean): Promise<void> {
    if (this.token !== 0n && !lease.signal.aborted) {
      await this.#connection
        .unary(WorkGroupService.method.leaveWorkGroup, { ...this.#change(), token: this.token, forGood }, { timeoutMs: 2000 })
        .catch(() => {});
    }
    await lease.release().catch(() => lease.leave());
  }

  #change(): { namespace: string; requestId: string; name: string } {
    return { namespace: this.#namespace, requestId: this.#connection.requestId(), name: this.#group };
  }
}

/** The default `onError`. Failed handlers are retried, so their errors would otherwise go unnoticed. */
function logFailure(error: unknown, { group, number }: Partition): void {
  console.error(`the handler for partition ${number} of ${group} failed and will be retried:`, error);
}
