import { create, equals, type MessageInitShape } from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { NewMessageSchema } from "../gen/flotilla/v1/queue_pb.js";
import { Overlap, type Schedule, type ScheduleRunSchema, ScheduleSchema, ScheduleService } from "../gen/flotilla/v1/schedule_pb.js";
import { msOf } from "../time.js";
import { Cron } from "./cron.js";
import { Table } from "./journal.js";
import { pageOf } from "./names.js";
import type { Queues } from "./queues.js";
import { checkName, invalid, Refused } from "./refused.js";
import type { Space } from "./space.js";
import { Zone } from "./zone.js";

const runsKept = 100;
/** How late a run can be before it counts as missed. */
const lateMs = 60_000;

/** A Run is a history entry: a sent run, a waiting run, or a series of skipped runs. */
type Run = MessageInitShape<typeof ScheduleRunSchema>;

interface Planned {
  readonly schedule: Schedule;
  /** The start time for `every` intervals. */
  readonly madeAt: number;
  /** Returns the first run time after the given time. */
  readonly after: (moment: number) => number | undefined;
  /** The next run time, or undefined if there is none. */
  readonly next: number | undefined;
  /** Sorted newest first. */
  readonly runs: readonly Run[];
  /** The IDs of the schedule's messages that are still in the queue. */
  readonly going: readonly bigint[];
  /** The run that is waiting for those messages to leave the queue. */
  readonly queued: (Run & { readonly dueAt: Timestamp }) | undefined;
}

/** The schedules of a namespace. */
export class Schedules {
  readonly #space: Space;
  readonly #queues: Queues;
  readonly #planned: Table<string, Planned>;

  constructor(space: Space, queues: Queues) {
    this.#space = space;
    this.#queues = queues;
    this.#planned = new Table(space.journal);
    const { method } = ScheduleService;
    space.serve(method.putSchedule, ({ schedule }) => {
      if (schedule === undefined) {
        throw invalid("schedule.name", "must be set");
      }
      return { nextAt: timestampFromMs(this.#put(schedule)) };
    });
    space.serve(method.getSchedule, ({ name, next }) => {
      const planned = this.#planned.get(name);
      return planned ? tell(planned, next || 5) : {};
    });
    space.serve(method.listSchedules, (request) => {
      const { page, more } = pageOf(this.#planned, request, 100);
      return { schedules: page.map(([, planned]) => tell(planned, 1)), more };
    });
    space.serve(method.listRuns, ({ name }) => {
      const { runs = [], going = [] } = this.#planned.get(name) ?? {};
      return { runs: runs.map((run) => ({ ...run, going: going.includes(run.messageId ?? 0n) })) };
    });
    space.serve(method.pauseSchedule, ({ name, resume }) => {
      this.#pause(name, !resume);
      return {};
    });
    space.serve(method.runSchedule, ({ name }) => {
      this.#existing(name);
      return { messageId: this.#send(name, space.clock.now, { manual: true }) };
    });
    space.serve(method.deleteSchedule, ({ name }) => ({ deleted: this.#planned.delete(name) }));
  }

  #existing(name: string): Planned {
    const planned = this.#planned.get(name);
    if (planned === undefined) {
      throw new Refused("SCHEDULE_NOT_FOUND", "there is no schedule of this name");
    }
    return planned;
  }

  #change(name: string, change: Partial<Planned>): void {
    this.#planned.set(name, { ...this.#existing(name), ...change });
  }

  #put(schedule: Schedule): number {
    const { name, when, queue, catchUp = 1, overlap } = schedule;
    checkName("schedule.name", name, 256);
    checkName("schedule.queue", queue, 256);
    if (when.case === undefined) {
      throw invalid("schedule", "must say when it is due: by cron, every or at");
    }
    if (when.case === "every" && !(msOf(when.value) >= 1000 && msOf(when.value) <= 365 * 24 * 3600 * 1000)) {
      throw invalid("schedule.every", "must be 1 s to 365 d");
    }
    if (catchUp > 1 && overlap !== Overlap.ALLOW) {
      throw invalid("schedule.catch_up", "of more than one has them run at the same time: that takes the overlap to be allowed");
    }
    const before = this.#planned.get(name);
    const now = this.#space.clock.now;
    const same = when.case === "every" && before?.schedule.when.case === "every" && msOf(before.schedule.when.value) === msOf(when.value);
    const madeAt = same ? (before?.madeAt ?? now) : now;
    const after = timesOf(schedule, madeAt, now);
    const next = after(now);
    if (next === undefined) {
      throw invalid("schedule", "is never due: its moment has passed, or no day is like that");
    }
    const { runs = [], going = [], queued } = before ?? {};
    const paused = schedule.paused || (before?.schedule.paused ?? false);
    // A paused schedule keeps its missed runs for the resume, unless they belong to other times.
    const missed = before?.schedule.paused && before.next !== undefined && before.next <= now && sameTimes(before.schedule, schedule);
    const times = missed ? { after: before.after, next: before.next } : { after, next };
    this.#planned.set(name, { schedule: { ...schedule, paused }, madeAt, ...times, runs, going, queued });
    this.#wake(name, next);
    return next;
  }

  #wake(name: string, at: number | undefined): void {
    if (at !== undefined) {
      this.#space.at(at, () => this.#look(name));
    }
  }

  /** look starts the runs that are due. By default, it catches up only on the latest run missed during a pause. */
  #look(name: string): void {
    const planned = this.#planned.get(name);
    const now = this.#space.clock.now;
    if (planned === undefined || planned.schedule.paused || planned.next === undefined || planned.next > now) {
      return;
    }
    const due: number[] = [];
    let next: number | undefined = planned.next;
    for (; next !== undefined && next <= now; next = planned.after(next)) {
      due.push(next);
    }
    this.#change(name, { next });
    this.#wake(name, next);
    const most = planned.schedule.catchUp ?? 1;
    due.forEach((at, i) => {
      if (i < due.length - Math.max(most, 1) || (most === 0 && at + lateMs < now)) {
        this.#skip(name, at, "missed");
      } else {
        this.#begin(name, at);
      }
    });
  }

  /** begin starts a run, unless the previous run is still active and the overlap policy forbids it. */
  #begin(name: string, at: number): void {
    const { schedule, going, queued } = this.#existing(name);
    if (going.length === 0 || schedule.overlap === Overlap.ALLOW) {
      this.#trySend(name, at);
    } else if (schedule.overlap === Overlap.QUEUE_ONE && queued === undefined) {
      const waits = { dueAt: timestampFromMs(at), waits: true };
      this.#note(name, waits);
      this.#change(name, { queued: waits });
    } else {
      this.#skip(name, at, "overlap");
    }
  }

  /** trySend skips the run if the queue rejects its message. */
  #trySend(name: string, at: number, waited?: Run): void {
    try {
      this.#space.journal.commit(() => this.#send(name, at, {}, waited));
    } catch (error) {
      if (!(error instanceof Refused)) {
        throw error;
      }
      this.#skip(name, at, error.reason === "QUOTA_EXCEEDED" ? "queue full" : "refused by the queue", waited);
    }
  }

  #send(name: string, at: number, how: Run, waited?: Run): bigint {
    const { schedule } = this.#existing(name);
    const { body, group, priority, overlap } = schedule;
    const attributes = { ...schedule.attributes, "flotilla-schedule": name, "flotilla-due": new Date(at).toISOString() };
    let messageId = 0n;
    const message = create(NewMessageSchema, { body, attributes, group, priority });
    const sent = this.#queues.of(schedule.queue).send(message, () => this.#ended(name, messageId));
    messageId = sent.id ?? 0n;
    this.#note(name, { ...how, dueAt: timestampFromMs(at), sentAt: timestampFromMs(this.#space.clock.now), messageId }, waited);
    if (overlap !== Overlap.ALLOW) {
      this.#change(name, { going: [...this.#existing(name).going, messageId] });
    }
    return messageId;
  }

  /** ended records that a run's message has left the queue. */
  #ended(name: string, messageId: bigint): void {
    const planned = this.#planned.get(name);
    if (planned?.going.includes(messageId)) {
      this.#change(name, { going: planned.going.filter((id) => id !== messageId) });
      this.#sendQueued(name);
    }
  }

  #sendQueued(name: string): void {
    const { queued, going, schedule } = this.#existing(name);
    if (queued !== undefined && going.length === 0 && !schedule.paused) {
      this.#change(name, { queued: undefined });
      this.#trySend(name, timestampMs(queued.dueAt), queued);
    }
  }

  #skip(name: string, at: number, skipped: string, waited?: Run): void {
    const [newest] = this.#existing(name).runs;
    const lastDueAt = timestampFromMs(at);
    if (waited === undefined && newest?.skipped === skipped) {
      this.#note(name, { ...newest, lastDueAt, count: (newest.count ?? 0n) + 1n }, newest);
    } else {
      this.#note(name, { dueAt: lastDueAt, lastDueAt, skipped, count: 1n }, waited);
    }
  }

  /** note adds or replaces an entry in the run history. */
  #note(name: string, run: Run, before?: Run): void {
    const { runs } = this.#existing(name);
    const place = before === undefined ? -1 : runs.indexOf(before);
    this.#change(name, { runs: place < 0 ? [run, ...runs].slice(0, runsKept) : runs.with(place, run) });
  }

  #pause(name: string, paused: boolean): void {
    const { schedule } = this.#existing(name);
    this.#change(name, { schedule: { ...schedule, paused } });
    if (!paused) {
      this.#sendQueued(name);
      this.#look(name);
    }
  }
}

/** timesOf returns a function that computes the first run time after a given time, or undefined if there is none. */
function timesOf({ when, zone, endsAt }: Schedule, madeAt: number, now: number): (moment: number) => number | undefined {
  const ends = endsAt === undefined ? Number.POSITIVE_INFINITY : timestampMs(endsAt);
  const until = (after: (moment: number) => number | undefined) => (moment: number) => {
    const next = after(moment);
    return next === undefined || next > ends ? undefined : next;
  };
  if (when.case === "cron") {
    const [cron, clocks] = [new Cron(when.value), new Zone(zone, Math.floor(now / 1000))];
    return until((moment) => {
      const next = clocks.after(cron, Math.floor(moment / 1000));
      return next === undefined ? undefined : next * 1000;
    });
  }
  if (zone !== "") {
    throw invalid("schedule.zone", "is for cron lines: leave it out");
  }
  if (when.case === "every") {
    const every = msOf(when.value);
    return until((moment) => madeAt + (Math.floor(Math.max(0, moment - madeAt) / every) + 1) * every);
  }
  const at = when.case === "at" ? timestampMs(when.value) : 0;
  return until((moment) => (at > moment ? at : undefined));
}

function tell(planned: Planned, count: number) {
  const next = [];
  for (let at = planned.next; at !== undefined && next.length < count; at = planned.after(at)) {
    next.push(timestampFromMs(at));
  }
  const { schedule, going, runs } = planned;
  const why = runs[0]?.skipped;
  const blocked = going.length > 0 && schedule.overlap !== Overlap.ALLOW;
  const skips = why && why !== "missed" && (why !== "overlap" || blocked) && !schedule.paused && next.length > 0;
  return { schedule, next, ...(skips && runs[0] && { skipping: runs[0] }) };
}

function sameTimes(a: Schedule, b: Schedule): boolean {
  const timing = ({ when, zone, endsAt }: Schedule) => create(ScheduleSchema, { when, zone, ...(endsAt && { endsAt }) });
  return equals(ScheduleSchema, timing(a), timing(b));
}
