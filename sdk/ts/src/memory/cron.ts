import { invalid } from "./refused.js";

const daySeconds = 24 * 3600;
const months = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const weekdays = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
const short: Readonly<Record<string, string>> = {
  "@yearly": "0 0 1 1 *",
  "@annually": "0 0 1 1 *",
  "@monthly": "0 0 1 * *",
  "@weekly": "0 0 * * 0",
  "@daily": "0 0 * * *",
  "@midnight": "0 0 * * *",
  "@hourly": "0 * * * *",
};

/** A Field holds the values that one field of a cron expression matches. */
interface Field {
  readonly values: readonly number[];
  /** Whether the field is `*`. For a day field, the other day field then decides. */
  readonly any: boolean;
}

/** A Cron computes the wall-clock times of a cron expression. Times are in seconds, with local time treated as UTC. */
export class Cron {
  readonly #seconds: Field;
  readonly #minutes: Field;
  readonly #hours: Field;
  readonly #days: Field;
  readonly #months: Field;
  readonly #weekdays: Field;

  constructor(line: string) {
    const fields = (short[line.trim()] ?? line).trim().toLowerCase().split(/\s+/);
    if (fields.length === 5) {
      fields.unshift("0");
    }
    const [second = "", minute = "", hour = "", day = "", month = "", weekday = ""] = fields;
    if (fields.length !== 6) {
      throw wrong(line);
    }
    this.#seconds = fieldOf(line, second, 0, 59);
    this.#minutes = fieldOf(line, minute, 0, 59);
    this.#hours = fieldOf(line, hour, 0, 23);
    this.#days = fieldOf(line, day, 1, 31);
    this.#months = fieldOf(line, month, 1, 12, months);
    // Sunday is 0. It can also be 7, either alone or at the end of a numeric range.
    const spelled = weekday.replace(/(?<![^,])7(?![^,])/g, "0");
    const { values, any } = fieldOf(line, spelled, 0, /\d-7/.test(spelled) ? 7 : 6, weekdays);
    this.#weekdays = { values: values.map((value) => value % 7), any };
  }

  get everyHour(): boolean {
    return this.#hours.values.length === 24;
  }

  /** after returns the first match after the given time, or undefined if there is none for years. */
  after(wall: number): number | undefined {
    const today = Math.floor(wall / daySeconds) * daySeconds;
    for (let day = today; day <= today + 5 * 366 * daySeconds; day += daySeconds) {
      const found = this.#on(new Date(day * 1000)) ? this.#within(day, wall) : undefined;
      if (found !== undefined) {
        return found;
      }
    }
    return undefined;
  }

  #on(date: Date): boolean {
    const [day, weekday] = [this.#days.values.includes(date.getUTCDate()), this.#weekdays.values.includes(date.getUTCDay())];
    const either = !this.#days.any && !this.#weekdays.any;
    return this.#months.values.includes(date.getUTCMonth() + 1) && (either ? day || weekday : day && weekday);
  }

  /** within returns the first match on `day` that is later than `wall`. */
  #within(day: number, wall: number): number | undefined {
    for (const hour of this.#hours.values.filter((one) => day + (one + 1) * 3600 > wall)) {
      for (const minute of this.#minutes.values.filter((one) => day + hour * 3600 + (one + 1) * 60 > wall)) {
        const second = this.#seconds.values.find((one) => day + hour * 3600 + minute * 60 + one > wall);
        if (second !== undefined) {
          return day + hour * 3600 + minute * 60 + second;
        }
      }
    }
    return undefined;
  }
}

function fieldOf(line: string, text: string, least: number, most: number, names: readonly string[] = []): Field {
  const values = new Set<number>();
  let any = false;
  const numberOf = (word: string) => (names.includes(word) ? names.indexOf(word) + least : /^\d+$/.test(word) ? Number(word) : Number.NaN);
  for (const part of text.split(",")) {
    const [span = "", step] = part.split("/");
    const [first = "", last] = span.split("-");
    const star = span === "*" || span === "?";
    const from = star ? least : numberOf(first);
    const to = star || (last === undefined && step !== undefined) ? most : numberOf(last ?? first);
    const by = step === undefined ? 1 : numberOf(step);
    if (!(from >= least && from <= to && to <= most && by > 0)) {
      throw wrong(line);
    }
    any ||= star && by === 1;
    for (let value = from; value <= to; value += by) {
      values.add(value);
    }
  }
  return { values: [...values].sort((a, b) => a - b), any };
}

function wrong(line: string) {
  return invalid("schedule.cron", `cannot be read, as minute, hour, day of month, month and day of week: ${line}`);
}
