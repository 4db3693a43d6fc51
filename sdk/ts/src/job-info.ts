import { timestampDate } from "@bufbuild/protobuf/wkt";
import { type FailureReason, FlotillaError, invalid } from "./errors.js";
import type { Job, JobState as State } from "./gen/flotilla/v1/job_pb.js";

/** The state of a tracked message. Done, dead, canceled and expired jobs are finished. */
export type JobState = "delayed" | "ready" | "running" | "done" | "dead" | "canceled" | "expired";

/** The states, in the order of their protobuf numbers, which start at 1. */
const states: readonly JobState[] = ["delayed", "ready", "running", "done", "dead", "canceled", "expired"];

/** The status of a tracked message. */
export interface JobInfo {
  /** The message ID, which stays the same through retries, dead-lettering and redrive. */
  readonly id: bigint;
  /** The queue to which the job was sent. */
  readonly queue: string;
  /** The queue that holds the message, or `undefined` once the message has been deleted. */
  readonly currentQueue: string | undefined;
  /** The job's state. */
  readonly state: JobState;
  /** When the job was sent. */
  readonly sentAt: Date | undefined;
  /** When a delayed job becomes ready. */
  readonly dueAt: Date | undefined;
  /** When the latest attempt started. */
  readonly startedAt: Date | undefined;
  /** When the job finished. */
  readonly finishedAt: Date | undefined;
  /** The number of attempts, including a running attempt. */
  readonly attempts: number;
  /** The last five failed attempts, oldest first. */
  readonly failures: readonly JobFailure[];
  /** The value from `Message.reportProgress`. It is empty if there is none. */
  readonly progress: Uint8Array;
  /** The result. It is empty if there is none, and in `Queue.jobs`. */
  readonly result: Uint8Array;
  /** Why the job was canceled, or why the result of a push request was not stored. */
  readonly reason: string;
  /** The ID of the job that replaced this job. */
  readonly replacedBy: bigint | undefined;
  /** What the job was sent with. It is `undefined` unless the caller may read the queue's messages. */
  readonly summary: JobSummary | undefined;
}

/** Identifies what a job was sent with, even after its message has been deleted. */
export interface JobSummary {
  /** The kind of a typed job, or an empty string. */
  readonly kind: string;
  /** The message group, or an empty string. */
  readonly group: string;
  /** Up to 256 bytes from the start of the message body. */
  readonly arguments: Uint8Array;
  /** The size of the whole body in bytes. */
  readonly argumentsSize: number;
}

/** A failed attempt. */
export interface JobFailure {
  /** The number of the attempt, starting at 1. */
  readonly attempt: number;
  /** When the attempt started. */
  readonly startedAt: Date | undefined;
  /** When the attempt failed. */
  readonly failedAt: Date | undefined;
  /** The handler's error, or a description of a timeout. Above 512 bytes, its beginning and its end are kept. */
  readonly error: string;
}

/** A job finished without success. The reason is `JOB_DEAD`, `JOB_CANCELED` or `JOB_EXPIRED`. */
export class JobError extends FlotillaError {
  /** @internal */
  static override readonly label = "JobError";
  /** @internal */
  static override readonly reasons: readonly FailureReason[] = ["JOB_DEAD", "JOB_CANCELED", "JOB_EXPIRED"];
  /** The finished job. */
  readonly job: JobInfo;

  constructor(job: JobInfo) {
    const cause = job.replacedBy ? `replaced by job ${job.replacedBy}` : job.state === "dead" ? job.failures.at(-1)?.error : job.reason;
    const reason = job.state === "dead" ? "JOB_DEAD" : job.state === "expired" ? "JOB_EXPIRED" : "JOB_CANCELED";
    super(`job ${job.id} is ${job.state}${cause ? `: ${cause}` : ""}`, { reason });
    this.job = job;
  }
}

/** @internal */
export function isFinished(state: JobState): boolean {
  return states.indexOf(state) >= states.indexOf("done");
}

/** @internal */
export function stateNumber(state: JobState): State {
  if (!states.includes(state)) {
    throw invalid(`must be one of ${states.join(", ")}`, "state");
  }
  return states.indexOf(state) + 1;
}

/** @internal */
export function jobInfo(job: Job | undefined): JobInfo {
  const state = job && states[job.state - 1];
  if (job === undefined || state === undefined) {
    throw FlotillaError.of("the server returned a job in an unknown state: upgrade the SDK", { reason: "UNIMPLEMENTED" });
  }
  const { summary } = job;
  return {
    id: job.id,
    queue: job.queue,
    currentQueue: job.currentQueue || undefined,
    state,
    sentAt: job.sentAt && timestampDate(job.sentAt),
    dueAt: job.dueAt && timestampDate(job.dueAt),
    startedAt: job.startedAt && timestampDate(job.startedAt),
    finishedAt: job.finishedAt && timestampDate(job.finishedAt),
    attempts: job.attempts,
    failures: job.failures.map(({ attempt, startedAt, failedAt, error }) => ({
      attempt,
      startedAt: startedAt && timestampDate(startedAt),
      failedAt: failedAt && timestampDate(failedAt),
      error,
    })),
    progress: job.progress,
    result: job.result,
    reason: job.reason,
    replacedBy: job.replacedBy || undefined,
    summary: summary && { kind: summary.kind, group: summary.group, arguments: summary.arguments, argumentsSize: summary.argumentsSize },
  };
}
