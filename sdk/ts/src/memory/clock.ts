import { background } from "../time.js";

/** A Look is a scheduled check for a deadline, which may since have been postponed or cancelled. */
interface Look {
  readonly at: number;
  readonly look: () => void;
}

/**
 * A Clock is the in-memory server's time, in Unix milliseconds. It follows `Date`, including fake timers, until it is first advanced. After
 * that it moves only manually, so that tests do not depend on their speed. Callbacks run in order, each at its scheduled time.
 */
export class Clock {
  #now = Date.now();
  #seen = this.#now;
  readonly #looks: Look[] = [];
  #timer: ReturnType<typeof setTimeout> | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  #stands = false;

  get now(): number {
    return this.#now;
  }

  /** at schedules a callback for the given time. */
  at(moment: number, look: () => void): void {
    let [from, to] = [0, this.#looks.length];
    while (from < to) {
      const middle = (from + to) >> 1;
      [from, to] = (this.#looks[middle]?.at ?? 0) <= moment ? [middle + 1, to] : [from, middle];
    }
    this.#looks.splice(from, 0, { at: moment, look });
    this.#plan();
  }

  /** advance moves the clock forward, and stops it from following `Date`. */
  advance(ms: number): void {
    this.catchUp();
    this.#stands = true;
    this.#pass(ms);
  }

  /** catchUp advances the clock by the time that has elapsed according to `Date`. */
  catchUp(): void {
    const date = Date.now();
    const passed = this.#stands ? 0 : Math.max(0, date - this.#seen); // never go backwards, even if `Date` does
    this.#seen = date;
    this.#pass(passed);
  }

  #pass(ms: number): void {
    const until = this.#now + ms;
    for (let next = this.#looks[0]; next !== undefined && next.at <= until; next = this.#looks[0]) {
      this.#looks.shift();
      this.#now = Math.max(this.#now, next.at);
      next.look();
    }
    this.#now = until;
    this.#plan();
  }

  #plan(): void {
    const at = this.#stands ? Number.POSITIVE_INFINITY : (this.#looks[0]?.at ?? Number.POSITIVE_INFINITY);
    if (at !== this.#timerAt) {
      clearTimeout(this.#timer);
      this.#timerAt = at;
      this.#timer = at === Number.POSITIVE_INFINITY ? undefined : background(() => this.#wake(), Math.max(0, at - this.#now));
    }
  }

  #wake(): void {
    this.#timerAt = Number.POSITIVE_INFINITY;
    this.catchUp();
  }
}
