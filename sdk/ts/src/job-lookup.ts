import { anySignal } from "./abort.js";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { FlotillaError, invalid } from "./errors.js";
import { JobService } from "./gen/flotilla/v1/job_pb.js";
import { isFinished, JobError, type JobInfo, type JobState, jobInfo, stateNumber } from "./job-info.js";
import { after, durationOf } from "./time.js";
import { waitFor } from "./wait-for.js";

/**
 * Identifies a job by its ID, its handle, or the result of its send. A handle requires the `queue-send` permission,
 * and an ID requires `queue-receive`. `inspect` allows both.
 */
export type JobRef =
  | bigint
  | string
  | {
      /** The message ID, which is used for a duplicate that has no handle. */
      readonly id: bigint;
      /** Whether the message was a duplicate. */
      readonly duplicate: boolean;
      /** The job's handle. */
      readonly handle?: string;
    };

/** Options for waiting for a job. */
export interface WaitJobOptions {
  /** Ends the wait, which then rejects with the signal's reason. The job is not canceled. */
  readonly signal?: AbortSignal;
  /** How long to wait before failing with `TIMEOUT`. The job is not canceled. Default: 5 minutes. */
  readonly timeoutMs?: number;
}

/** The duration of one long poll. */
const pollMs = 15_000;

/** @internal Reads the jobs of one queue. */
export class JobLookup {
  readonly #connection: Connection;
  readonly #scope: { readonly namespace: string; readonly queue: string };

  constructor(connection: Connection, namespace: string, queue: string) {
    this.#connection = connection;
    this.#scope = { namespace, queue };
  }

  async get(ref: JobRef, options: CallOptions): Promise<JobInfo> {
    const request = { ...this.#scope, ...identify(ref) };
    return jobInfo((await this.#connection.unary(JobService.method.getJob, request, options)).job);
  }

  /** Like `get`, but fails if the job's message has been deleted. */
  async withMessage(ref: JobRef, options: CallOptions): Promise<JobInfo & { readonly currentQueue: string }> {
    const job = await this.get(ref, options);
    if (job.currentQueue === undefined) {
      throw FlotillaError.of(`job ${job.id} is ${job.state}, and its message has been deleted`, { reason: "MESSAGE_NOT_FOUND" });
    }
    return { ...job, currentQueue: job.currentQueue };
  }

  async wait(ref: JobRef, { signal, timeoutMs = 300_000 }: WaitJobOptions): Promise<JobInfo> {
    if (!(timeoutMs > 0)) {
      throw invalid("must be a positive number of milliseconds", "timeoutMs");
    }
    const late = new AbortController();
    const text = `timed out after ${timeoutMs} ms while waiting for the job, which was not canceled`;
    const timer = after(() => late.abort(FlotillaError.of(text, { reason: "TIMEOUT" })), timeoutMs);
    const end = anySignal(late.signal, signal);
    const retryLoop = this.#connection.retryLoop();
    const poll = async () => {
      const request = { ...this.#scope, ...identify(ref), wait: durationOf(retryLoop.rejected ? 0 : pollMs) };
      const options = { signal: end.signal, timeoutMs: pollMs + 5000 };
      return jobInfo((await waitFor(this.#connection, JobService.method.getJob, request, options)).job);
    };
    try {
      for (;;) {
        const job = await retryLoop.retry(end.signal, poll);
        if (job.state === "done") {
          return job;
        }
        if (isFinished(job.state)) {
          throw new JobError(job);
        }
      }
    } finally {
      clearTimeout(timer);
      end.leave();
    }
  }

  async *list(state: JobState, options: CallOptions): AsyncGenerator<JobInfo, void, undefined> {
    let pageToken = "";
    do {
      const request = { ...this.#scope, state: stateNumber(state), pageToken };
      const page = await this.#connection.unary(JobService.method.listJobs, request, options);
      yield* page.jobs.map(jobInfo);
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  }
}

function identify(ref: JobRef): { id: bigint } | { handle: string } {
  if (typeof ref === "bigint") {
    return { id: ref };
  }
  if (typeof ref === "string") {
    return { handle: ref };
  }
  if (typeof ref?.id !== "bigint") {
    throw invalid("must be a bigint ID, a handle, or the result of a send", "job");
  }
  if (!ref.handle && !ref.duplicate) {
    throw FlotillaError.of("the message was sent, but its queue does not track jobs: set jobRetentionMs", { reason: "JOB_NOT_TRACKED" });
  }
  return identify(ref.handle || ref.id);
}
