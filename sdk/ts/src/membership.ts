import type { Connection } from "./connection.js";
import { either } from "./ending.js";
import { FlotillaError, fromCall, report } from "./errors.js";
import { follow } from "./follow.js";
import { type AwaitAssignmentResponse, WorkGroupService } from "./gen/flotilla/v1/workgroup_pb.js";
import type { Lasting } from "./lasting.js";
import { type Lease, Leases } from "./lease.js";
import type { Partition, Work, WorkOptions } from "./partition.js";
import { isPermanent } from "./permanent.js";
import { durationOf, msOf, pause, restMs } from "./time.js";

/** How long a crashed worker keeps its partitions. */
export const ttlMsDefault = 15_000;
/** How long a handler must run for its backoff to reset. */
const workedWellMs = 5 * 60_000;

/** A partition that this worker owns. */
interface Running {
  readonly stop: AbortController;
  ended: boolean;
  /** Whether the partition moves to another worker once its handler returns. */
  asked: boolean;
  moved: boolean;
  /** Whether the handler has failed and is waiting for a retry. This counts as making progress. */
  rests: boolean;
}

/** A worker's membership in a group. It lasts until its lease is lost or the worker stops. */
export class Membership {
  token = 0n;
  readonly #connection: Connection;
  readonly #namespace: string;
  readonly #group: string;
  readonly #work: Work;
  readonly #options: WorkOptions;
  readonly #lasting: Lasting;
  /** The owned partitions, by fencing token. */
  readonly #running = new Map<bigint, Running>();
  readonly #working = new Set<Promise<void>>();
  readonly #over = new AbortController();
  #failure: { readonly error: unknown } | undefined;
  #progressWithin = 0;
  #reporting: ReturnType<typeof setTimeout> | undefined;

  constructor(connection: Connection, namespace: string, group: string, work: Work, options: WorkOptions, lasting: Lasting) {
    this.#connection = connection;
    this.#namespace = namespace;
    this.#group = group;
    this.#work = work;
    this.#options = options;
    this.#lasting = lasting;
  }

  /** Runs until the membership ends, and returns whether the worker should rejoin. */
  async serve(worker: string, formerToken: bigint): Promise<boolean> {
    const options = this.#options;
    const lease = await this.#begin();
    if (lease === undefined) {
      return false;
    }
    const ending = either(lease.signal, this.#over.signal, options.signal);
    const ends = ending.signal;
    let lost = false;
    try {
      const request = { ...this.#change(), worker, lease: lease.id, partitions: options.partitions ?? 0, formerToken };
      const joined = await this.#lasting.persist(ends, () =>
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
      return await this.#lasting.persist(signal, () => leases.begin(ttlMs, signal ? { signal } : {}, noticeMs));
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
        const question = { ...request, ...(known !== undefined && { knownVersion: known }) };
        const answer = await this.#connection.unary(WorkGroupService.method.awaitAssignment, question, call);
        if (answer.version === known) {
          return undefined;
        }
        known = answer.version;
        return answer;
      },
      this.#lasting,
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
        running.asked = true;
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
    const running: Running = { stop: new AbortController(), ended: released, asked: released, moved: true, rests: false };
    this.#running.set(token, running);
    if (!released) {
      const partition = {
        number,
        fence: { lock: `${this.#group}/${number}`, token },
        group: this.#group,
        worker: this.token,
        progress: () => {
          running.moved = true;
        },
      };
      const work = this.#do(partition, running);
      this.#working.add(work);
      void work.finally(() => this.#working.delete(work));
    }
    return running;
  }

  /** Runs and retries the handler until it returns, its partition is reassigned, or it fails permanently. */
  async #do(partition: Partition, running: Running): Promise<void> {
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
        if (performance.now() - begun > workedWellMs) {
          failures = 1; // unrelated to the previous failure
        }
        report(this.#options.onError ?? logged, error, partition);
        running.rests = true;
        await pause(this.#restMs(failures, partition), signal);
        running.rests = false;
        running.moved = true;
      }
    }
    running.ended = true;
    void this.#release();
  }

  #restMs(failures: number, partition: Partition): number {
    const { backoffMs = restMs, onError } = this.#options;
    try {
      return backoffMs(failures);
    } catch (error) {
      report(onError, error, partition);
      return restMs(failures);
    }
  }

  /**
   * Releases reassigned partitions whose handlers have stopped. On failure, the next change or the end of the lease
   * releases them.
   */
  async #release(): Promise<void> {
    const partitionTokens = [...this.#running].filter(([, { ended, asked }]) => ended && asked).map(([token]) => token);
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
      one.moved = true;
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
  #report(moved: number, afterMs: number): void {
    const within = this.#progressWithin;
    const reporting = setTimeout(async () => {
      const all = [...this.#running.values()];
      let last = moved;
      if (all.every((one) => one.ended || one.rests || one.moved)) {
        const asked = performance.now();
        const request = { ...this.#change(), token: this.token, progressWithin: durationOf(within) };
        try {
          await this.#connection.unary(WorkGroupService.method.reportProgress, request, { timeoutMs: within / 8 });
          last = asked;
          for (const one of all) {
            one.moved = false;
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
function logged(error: unknown, { group, number }: Partition): void {
  console.error(`the handler for partition ${number} of ${group} failed and will be retried:`, error);
}
