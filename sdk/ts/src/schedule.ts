import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions } from "./call.js";
import type { Connection } from "./connection.js";
import { FlotillaError } from "./errors.js";
import { ScheduleService } from "./gen/flotilla/v1/schedule_pb.js";
import { type JobKind, newJob } from "./jobs.js";
import { type Run, runOf, type ScheduleInfo, type ScheduleOptions, scheduleInfo, scheduleMessage } from "./schedule-info.js";

/**
 * The schedules of a namespace. A schedule enqueues at most one message per scheduled time, across failovers and
 * clock changes.
 */
export class Schedules {
  readonly #connection: Connection;
  readonly #namespace: string;

  /** @internal */
  constructor(connection: Connection, namespace: string) {
    this.#connection = connection;
    this.#namespace = namespace;
  }

  /** Creates or updates a schedule, and returns the time of its next run. */
  async put(name: string, schedule: ScheduleOptions, options: CallOptions = {}): Promise<Date | undefined> {
    const request = { ...this.#change(), schedule: scheduleMessage(name, schedule) };
    const response = await this.#connection.unary(ScheduleService.method.putSchedule, request, options);
    return response.nextAt && timestampDate(response.nextAt);
  }

  /** Like `put`, for a schedule that sends a typed job. The job replaces the schedule's `body`. */
  async putJob<Input, Args>(
    name: string,
    kind: JobKind<Input, Args>,
    args: Input,
    schedule: ScheduleOptions,
    options: CallOptions = {},
  ): Promise<Date | undefined> {
    const { body, attributes } = await newJob(kind, args);
    return this.put(name, { ...schedule, body, attributes: { ...schedule.attributes, ...attributes } }, options);
  }

  /** Returns a schedule and its upcoming runs. */
  async get(
    name: string,
    options: CallOptions & {
      /** The number of upcoming runs to return, up to 100. Default: 1. */
      readonly next?: number;
    } = {},
  ): Promise<ScheduleInfo> {
    const request = { namespace: this.#namespace, name, next: options.next ?? 1 };
    const found = await this.#connection.unary(ScheduleService.method.getSchedule, request, options);
    if (found.schedule === undefined) {
      throw FlotillaError.of(`schedule ${JSON.stringify(name)} not found`, { reason: "SCHEDULE_NOT_FOUND" });
    }
    return scheduleInfo(found);
  }

  /**
   * Lists the schedules and their next runs, sorted by name. If the credential cannot send to a schedule's queue,
   * only `name` and `paused` are returned.
   */
  async *list(
    options: CallOptions & {
      /** Lists only names with this prefix. Default: all names. */
      readonly prefix?: string;
    } = {},
  ): AsyncGenerator<ScheduleInfo, void, undefined> {
    for (let after = ""; ;) {
      const request = { namespace: this.#namespace, prefix: options.prefix ?? "", after };
      const page = await this.#connection.unary(ScheduleService.method.listSchedules, request, options);
      for (const found of page.schedules) {
        yield scheduleInfo(found);
        after = found.schedule?.name ?? after;
      }
      if (!page.more) {
        return;
      }
    }
  }

  /** Returns the last 100 history entries, including skipped runs, newest first. */
  async runs(name: string, options: CallOptions = {}): Promise<Run[]> {
    const response = await this.#connection.unary(ScheduleService.method.listRuns, { namespace: this.#namespace, name }, options);
    return response.runs.map(runOf);
  }

  /** Sends the schedule's message immediately, and returns the message ID. */
  async run(name: string, options: CallOptions = {}): Promise<bigint> {
    return (await this.#connection.unary(ScheduleService.method.runSchedule, { ...this.#change(), name }, options)).messageId;
  }

  /** Pauses a schedule until `resume` is called. */
  async pause(name: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(ScheduleService.method.pauseSchedule, { ...this.#change(), name }, options);
  }

  /** Resumes a schedule, and sends up to `catchUp` of the most recent missed runs. */
  async resume(name: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.unary(ScheduleService.method.pauseSchedule, { ...this.#change(), name, resume: true }, options);
  }

  /** Deletes a schedule. Returns whether it existed. */
  async delete(name: string, options: CallOptions = {}): Promise<boolean> {
    return (await this.#connection.unary(ScheduleService.method.deleteSchedule, { ...this.#change(), name }, options)).deleted;
  }

  #change(): { namespace: string; requestId: string } {
    return { namespace: this.#namespace, requestId: this.#connection.requestId() };
  }
}
