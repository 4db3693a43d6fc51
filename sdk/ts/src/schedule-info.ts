import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { type Data, decode, encode } from "./bytes.js";
import { type GetScheduleResponse, Overlap, type ScheduleRun, type ScheduleSchema } from "./gen/flotilla/v1/schedule_pb.js";
import { durationOf, msOf } from "./time.js";

/** When a schedule is due: at the times of a cron line, again and again, or at one moment. */
export type When =
  | {
      /** A line of cron, such as `30 2 * * *`. */
      readonly cron: string;
      readonly everyMs?: never;
      readonly at?: never;
    }
  | {
      /** Every so many milliseconds. */
      readonly everyMs: number;
      readonly cron?: never;
      readonly at?: never;
    }
  | {
      /** Once, at this moment. */
      readonly at: Date;
      readonly cron?: never;
      readonly everyMs?: never;
    };

/** What a schedule sends, and where. */
export interface ScheduleMessage {
  /** The queue that gets a message at each due time. */
  readonly queue: string;
  /** What the message says. */
  readonly body?: Data;
  /** Facts about the message. */
  readonly attributes?: Readonly<Record<string, string>>;
  /** 0 to 9: it comes before all that wait with a lower one. */
  readonly priority?: number;
  /** What the message belongs to. */
  readonly group?: string;
  /** The zone of the cron line, such as `Europe/Berlin`. Default: UTC. */
  readonly zone?: string;
  /** What happens at a due time while the message before is still there. Default: `skip`. */
  readonly overlap?: OverlapName;
  /** How many due times are made up for after an outage or a pause, the newest ones. Default: 1. */
  readonly catchUp?: number;
  /** Spreads the due times over so long. */
  readonly jitterMs?: number;
  /** There are no due times after this moment. */
  readonly endsAt?: Date;
  /** Nothing is sent until it is resumed. */
  readonly paused?: boolean;
}

export type ScheduleOptions = When & ScheduleMessage;

/** A schedule as it is. */
export interface ScheduleInfo {
  /** The schedule's name. */
  readonly name: string;
  /** When it is due. */
  readonly when: When;
  /** The queue that it sends to. */
  readonly queue: string;
  /** What its messages say. */
  readonly body: Uint8Array;
  /** The body as text. */
  readonly text: string;
  /** Facts about its messages. */
  readonly attributes: Readonly<Record<string, string>>;
  /** The priority of its messages. */
  readonly priority: number;
  /** What its messages belong to. */
  readonly group: string;
  /** The time zone that its cron line goes by. */
  readonly zone: string;
  /** What happens when it is due while the message before is not dealt with. */
  readonly overlap: OverlapName;
  /** How many missed runs are made up for. */
  readonly catchUp: number;
  /** By how much runs are put off at most, by chance. */
  readonly jitterMs: number;
  /** When it ends; `undefined` if it does not. */
  readonly endsAt: Date | undefined;
  /** Nothing is sent until it is resumed. */
  readonly paused: boolean;
  /** The next due times. */
  readonly next: readonly Date[];
  /** The newest ledger entry while runs are being skipped, for example because an earlier message is still unacknowledged. */
  readonly skipping?: Run;
}

/** One due time that was, or some that were left out. */
export interface Run {
  /** When it was due, or the first of those that were left out. */
  readonly dueAt: Date | undefined;
  /** The message that was sent; 0 if none was. */
  readonly messageId: bigint;
  /** When its message was sent, if it was. */
  readonly sentAt: Date | undefined;
  /** It was asked for by `run`. */
  readonly manual: boolean;
  /** Its message was not acknowledged yet. With the overlap `allow` nobody looks after that. */
  readonly going: boolean;
  /** Why nothing was sent, if so. */
  readonly skipped: string;
  /** How many times were left out, up to `lastDueAt`. */
  readonly count: bigint;
  /** The last due time, if it stands for several that were skipped. */
  readonly lastDueAt: Date | undefined;
}

type OverlapName = keyof typeof overlaps;

const overlaps = { skip: Overlap.SKIP, "queue-one": Overlap.QUEUE_ONE, allow: Overlap.ALLOW } as const;

/** scheduleMessage is a schedule as requests have it. */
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
    throw new Error("the server told of a schedule without saying which");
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
