import { useSignal } from "@preact/signals";
import type { ScheduleRun } from "#sdk/gen/flotilla/v1/schedule_pb.js";
import { count, moment, msOf } from "../../format.js";
import { here, param } from "../../route.js";
import { Icon, type IconName } from "../../ui/icon.js";
import { Card } from "../../ui/page.js";
import type { Tone } from "../../ui/values.js";

/** dayOf returns the date in the browser's time zone, such as 2026-03-01. These strings sort chronologically. */
export function dayOf(ms: number): string {
  return moment(ms).slice(0, 10);
}

/** isOn reports whether a run history entry overlaps a day. An entry for skipped runs can span several days. */
export function isOn({ dueAt, lastDueAt = dueAt }: ScheduleRun, day: string): boolean {
  return dueAt !== undefined && lastDueAt !== undefined && dayOf(msOf(dueAt)) <= day && day <= dayOf(msOf(lastDueAt));
}

const weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const monthName = new Intl.DateTimeFormat("en", { month: "long", year: "numeric" });

interface CalendarProps {
  readonly runs: readonly ScheduleRun[];
  /** The upcoming run times, in Unix milliseconds. */
  readonly coming: readonly number[];
  /** The number of past and of upcoming entries loaded, if the lists may be truncated. */
  readonly cut: number | undefined;
}

export function Calendar({ runs, coming, cut }: CalendarProps) {
  const turned = useSignal(0);
  const [start] = [new Date(`${param("day")}T12:00`), new Date()].filter((date) => !Number.isNaN(date.getTime()));
  const home = useSignal(start ?? new Date()).value;
  const first = new Date(home.getFullYear(), home.getMonth() + turned.value, 1, 12);
  const blanks = (first.getDay() + 6) % 7;
  const length = new Date(first.getFullYear(), first.getMonth() + 1, 0).getDate();
  const weeks = Array.from({ length: Math.ceil((blanks + length) / 7) }, (_, week) => weekdays.map((_, i) => week * 7 + i - blanks + 1));
  const comingDays = coming.map(dayOf);
  const tools = (
    <>
      <button type="button" class="bare" aria-label="Previous month" onClick={() => turned.value--}>
        <Icon name="previous" />
      </button>
      <button type="button" class="bare" aria-label="Next month" onClick={() => turned.value++}>
        <Icon name="next" />
      </button>
    </>
  );
  return (
    <Card title={<span aria-live="polite">{monthName.format(first)}</span>} tools={tools}>
      <table class="calendar" aria-label={monthName.format(first)}>
        <thead>
          <tr>
            {weekdays.map((name) => (
              <th key={name} scope="col">
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {weeks.map((dates) => (
            <tr key={dates[0]}>
              {dates.map((date) => {
                const day = dayOf(new Date(first.getFullYear(), first.getMonth(), date, 12).getTime());
                const due = comingDays.filter((other) => other === day).length;
                return (
                  <td key={date}>
                    {date >= 1 && date <= length && <Day day={day} runs={runs.filter((run) => isOn(run, day))} due={due} />}
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
      </table>
      <p class="row quiet small">
        <Mark tone="good" icon="good" says="sent" />
        <Mark tone="warn" icon="warn" says="skipped" />
        <Mark icon="busy" says="upcoming" />
        <span class="grow" />
        Times are in {Intl.DateTimeFormat().resolvedOptions().timeZone}.
        {cut !== undefined && ` At most ${cut} past entries and ${cut} future runs are shown.`}
      </p>
    </Card>
  );
}

function Day({ day, runs, due }: { day: string; runs: readonly ScheduleRun[]; due: number }) {
  const sent = runs.filter(({ messageId }) => messageId > 0n).length;
  const skipped = runs.filter((run) => run.skipped !== "");
  // An entry that spans several days has no count per day.
  const within = skipped.every(({ dueAt, lastDueAt = dueAt }) => [dueAt, lastDueAt].every((at) => at && dayOf(msOf(at)) === day));
  const leftOut = within ? count(skipped.reduce((sum, run) => sum + run.count, 0n)) : "some";
  const content = (
    <>
      <span class="date" aria-current={day === dayOf(Date.now()) ? "date" : undefined}>
        {Number(day.slice(8))}
      </span>
      {sent > 0 && <Mark tone="good" icon="good" number={count(sent)} says="sent" />}
      {skipped.length > 0 && <Mark tone="warn" icon="warn" number={leftOut} says="skipped" />}
      {due > 0 && <Mark icon="busy" number={count(due)} says="upcoming" />}
    </>
  );
  return runs.length === 0 ? (
    <div>{content}</div>
  ) : (
    <a href={here({ day })} aria-current={day === param("day") || undefined}>
      {content}
    </a>
  );
}

/** A Mark with a number exposes its label only to screen readers. A Mark without a number is a legend item. */
function Mark({ tone, icon, number, says }: { tone?: Tone; icon: IconName; number?: string; says: string }) {
  return (
    <span class="calendar-mark" data-tone={tone}>
      <Icon name={icon} />
      {number} <span class={number === undefined ? undefined : "unseen"}>{says}</span>
    </span>
  );
}
