import type { Cron } from "./cron.js";
import { invalid } from "./refused.js";

/** The minimum interval between UTC offset changes, and how far ahead to search for them, in seconds. */
const stepSeconds = 21 * 24 * 3600;
const aheadSeconds = 20 * 365 * 24 * 3600;
/** How long after a UTC offset change the previous offset is still considered. */
const dayOfChange = 3 * 3600;

/** An Offset is a zone's UTC offset from a given time until the next change. */
interface Offset {
  readonly from: number;
  readonly until: number;
  readonly offset: number;
}

/** A Zone converts between UTC and a time zone's local time. All times are in seconds. */
export class Zone {
  readonly #offsets: Offset[] = [];

  constructor(name: string, now: number) {
    const offsetAt = offsetsOf(name);
    let from = Number.NEGATIVE_INFINITY;
    let offset = offsetAt(now);
    for (let at = now; at < now + aheadSeconds; at += stepSeconds) {
      const next = offsetAt(at + stepSeconds);
      if (next !== offset) {
        let [before, after] = [at, at + stepSeconds];
        while (after - before > 1) {
          const middle = Math.floor((before + after) / 2);
          [before, after] = offsetAt(middle) === offset ? [middle, after] : [before, middle];
        }
        this.#offsets.push({ from, until: after, offset });
        [from, offset] = [after, next];
      }
    }
    this.#offsets.push({ from, until: Number.POSITIVE_INFINITY, offset });
  }

  /**
   * after returns the next run of a cron expression after the given time. On a daylight saving change, an expression with fixed hours runs
   * once: right after the gap if its time is skipped, or at the first occurrence if its time repeats. An expression that matches every hour
   * keeps its interval.
   */
  after(cron: Cron, moment: number): number | undefined {
    if (cron.everyHour) {
      return this.#keepPace(cron, moment);
    }
    const { from, offset } = this.#offsets.find(({ until }) => moment < until) as Offset; // the last offset applies indefinitely
    const before = moment + offset - (moment - from < dayOfChange ? dayOfChange : 0);
    for (let wall = cron.after(before); wall !== undefined; wall = cron.after(wall)) {
      const at = this.#atWall(wall);
      if (at > moment) {
        return at;
      }
    }
    return undefined;
  }

  #keepPace(cron: Cron, moment: number): number | undefined {
    let after = moment;
    for (const { until, offset } of this.#offsets.filter((one) => moment < one.until)) {
      const wall = cron.after(after + offset);
      if (wall === undefined || wall - offset < until) {
        return wall === undefined ? undefined : wall - offset;
      }
      after = until - 1;
    }
    return undefined;
  }

  /** atWall returns when local time first reaches or skips past the given time. */
  #atWall(wall: number): number {
    const { from, offset } = this.#offsets.find((one) => wall - one.offset < one.until) as Offset;
    return Math.max(wall - offset, from);
  }
}

/** offsetsOf returns a function that looks up the zone's UTC offset at a given time. */
function offsetsOf(name: string): (moment: number) => number {
  if (name === "" || name === "UTC") {
    return () => 0;
  }
  let format: Intl.DateTimeFormat;
  try {
    const numeric = "numeric";
    const fields = { year: numeric, month: numeric, day: numeric, hour: numeric, minute: numeric, second: numeric } as const;
    format = new Intl.DateTimeFormat("en-US", { timeZone: name, hourCycle: "h23", ...fields });
  } catch {
    throw invalid("schedule.zone", "must be the name of a time zone, such as Europe/Berlin or UTC");
  }
  return (moment) => {
    const parts = new Map(format.formatToParts(moment * 1000).map(({ type, value }) => [type, Number(value)]));
    const of = (type: Intl.DateTimeFormatPartTypes) => parts.get(type) ?? 0;
    return Date.UTC(of("year"), of("month") - 1, of("day"), of("hour"), of("minute"), of("second")) / 1000 - moment;
  };
}
