import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode } from "./bytes.js";
import { type GetScheduleResponse, Overlap, type ScheduleRun, type ScheduleSchema } from "./gen/flotilla/v1/schedule_pb.js";
import { durationOf, msOf } from "./time.js";

/** When a schedule runs: on a cron expression, at an interval, or once. */
export type When =
  | {
      /** A cron expression, such as `30 2 * * *`. */
      readonly cron: string;
      readonly everyMs?: never;
      readonly at?: never;
    }
  | {
      /** The interval in milliseconds. */
      readonly everyMs: number;
      readonly cron?: never;
      readonly at?: never;
    }
  | {
      /** The time of a single run. */
      readonly at: Date;
      readonly cron?: never;
      readonly everyMs?: never;
    };

/** The message and options of a schedule. */
export interface ScheduleMessage {
  /** The queue that receives a message for each run. */
  readonly queue: string;
  /** The message body. */
  readonly body?: Data;
  /** The message's metadata, as key-value pairs. */
  readonly attributes?: Readonly<Record<string, string>>;
  /** The priority, from 0 to 9. Messages with a higher priority are delivered first. */
  readonly priority?: number;
  /** The message group. */
  readonly group?: string;
  /** The time zone of the cron expression, such as `Europe/Berlin`. Default: UTC. */
  readonly zone?: string;
  /** What to do if the previous message is still unacknowledged when a run is due. Default: `skip`. */
  readonly overlap?: OverlapName;
  /** How many of the most recent missed runs to send after an outage or a pause. Default: 1. */
  readonly catchUp?: number;
  /** The maximum random delay of a run. */
  readonly jitterMs?: number;
  /** No runs are scheduled after this time. */
  readonly endsAt?: Date;
  /** Pauses the schedule, which then sends nothing. Putting it again without this does not resume it: use `resume`. */
  readonly paused?: boolean;
}

export type ScheduleOptions = When & ScheduleMessage;

/** A schedule and its upcoming runs. */
export interface ScheduleInfo {
  /** The schedule's name. */
  readonly name: string;
  /** When the schedule runs. */
  readonly when: When;
  /** The queue that receives a message for each run. */
  readonly queue: string;
  /** The message body. */
  readonly body: Uint8Array;
  /** The body as text. */
  readonly text: string;
  /** The message's metadata, as key-value pairs. */
  readonly attributes: Readonly<Record<string, string>>;
  /** The priority of its messages. */
  readonly priority: number;
  /** The message group. */
  readonly group: string;
  /** The time zone of the cron expression. */
  readonly zone: string;
  /** What happens if the previous message is still unacknowledged when a run is due. */
  readonly overlap: OverlapName;
  /** How many missed runs are sent after an outage or a pause. */
  readonly catchUp: number;
  /** The maximum random delay of a run. */
  readonly jitterMs: number;
  /** When the schedule ends, or `undefined` if it runs indefinitely. */
  readonly endsAt: Date | undefined;
  /** Whether the schedule is paused. A paused schedule sends nothing. */
  readonly paused: boolean;
  /** The times of the next runs. */
  readonly next: readonly Date[];
  /**
   * The latest history entry while runs are being skipped, for example because an earlier message is still
   * unacknowledged.
   */
  readonly skipping?: Run;
}

/** An entry in a schedule's history: one run, or a series of skipped runs. */
export interface Run {
  /** The scheduled time of the run, or of the first skipped run. */
  readonly dueAt: Date | undefined;
  /** The ID of the message, or 0 if none was sent. */
  readonly messageId: bigint;
  /** When the message was sent, if any. */
  readonly sentAt: Date | undefined;
  /** Whether the run was triggered by `run`. */
  readonly manual: boolean;
  /** Whether the message is still unacknowledged. This is not tracked if `overlap` is `allow`. */
  readonly going: boolean;
  /** Why the run was skipped, or an empty string. */
  readonly skipped: string;
  /** The number of skipped runs, up to `lastDueAt`. */
  readonly count: bigint;
  /** The scheduled time of the last skipped run, if the entry covers several. */
  readonly lastDueAt: Date | undefined;
}

type OverlapName = keyof typeof overlaps;

const overlaps = { skip: Overlap.SKIP, "queue-one": Overlap.QUEUE_ONE, allow: Overlap.ALLOW } as const;

/** Converts a schedule to its protobuf form. */
export function scheduleMessage(name: string, schedule: ScheduleOptions): MessageInitShape<typeof ScheduleSchema> {
  const { body = "", attributes, priority = 0, group = "", zone = "", overlap, catchUp, jitterMs, endsAt, paused = false } = schedule;
  return {
    name,
    when: whenMessage(schedule),
    queue: schedule.queue,
    body: encode(body),
    attributes: { ...attributes },
    priority,
    group,
    zone,
    paused,
    ...(overlap && { overlap: overlaps[overlap] }),
    ...(catchUp !== undefined && { catchUp }),
    ...(jitterMs !== undefined && { jitter: durationOf(jitterMs) }),
    ...(endsAt && { endsAt: timestampFromDate(endsAt) }),
  };
}

function whenMessage(when: When): NonNullable<MessageInitShape<typeof ScheduleSchema>["when"]> {
  if (when.cron !== undefined) {
    return { case: "cron", value: when.cron };
  }
  if (when.everyMs !== undefined) {
    return { case: "every", value: durationOf(when.everyMs) };
  }
  return { case: "at", value: timestampFromDate(when.at) };
}

export function scheduleInfo({ schedule, next, skipping }: GetScheduleResponse): ScheduleInfo {
  if (schedule === undefined) {
    throw new Error("the server's response is missing the schedule");
  }
  const { name, queue, body, attributes, priority, group, zone, catchUp = 1, jitter, endsAt, paused, when } = schedule;
  let due: When;
  switch (when.case) {
    case "cron":
      due = { cron: when.value };
      break;
    case "every":
      due = { everyMs: msOf(when.value) };
      break;
    default:
      due = { at: when.case === "at" ? timestampDate(when.value) : new Date(0) };
  }
  const overlap = schedule.overlap === Overlap.ALLOW ? "allow" : schedule.overlap === Overlap.QUEUE_ONE ? "queue-one" : "skip";
  return {
    ...{ name, when: due, queue, body, text: decode(body), attributes, priority, group, zone, overlap, catchUp },
    ...{ jitterMs: msOf(jitter), endsAt: endsAt && timestampDate(endsAt), paused, next: next.map(timestampDate) },
    ...(skipping && { skipping: runOf(skipping) }),
  };
}

export function runOf(run: ScheduleRun): Run {
  const { dueAt, messageId, sentAt, manual, going, skipped, count, lastDueAt } = run;
  return {
    ...{ dueAt: dueAt && timestampDate(dueAt), messageId, sentAt: sentAt && timestampDate(sentAt), manual, going },
    ...{ skipped, count, lastDueAt: lastDueAt && timestampDate(lastDueAt) },
  };
}
