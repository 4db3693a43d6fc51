import { Overlap, type ScheduleRun, ScheduleService } from "#sdk/gen/flotilla/v1/schedule_pb.js";
import { may, namespace } from "../../access.js";
import { clock, count, moment, msOf, span } from "../../format.js";
import { pauseFor, usePoll } from "../../poll.js";
import { here, href, param } from "../../route.js";
import { api } from "../../session.js";
import { Table } from "../../ui/list.js";
import { Card, Empty, Facts, Loaded, Notice, Page } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Badge, Name, When } from "../../ui/values.js";
import { Calendar, dayOf, isOn } from "./calendar.js";
import { catchingUp, Due, PauseButton, QueueLink, State } from "./parts.js";

/** The most upcoming runs, and the most history entries, that the server returns. */
const runsMax = 100;
const nextShown = 5;

const overlaps = {
  [Overlap.UNSPECIFIED]: "skipped",
  [Overlap.SKIP]: "skipped",
  [Overlap.QUEUE_ONE]: "one run is deferred",
  [Overlap.ALLOW]: "allowed",
};

export function SchedulePage({ name }: { name: string }) {
  const polled = usePoll(
    async (signal) => {
      const named = { namespace: namespace.value, name };
      const { schedule, next, skipping } = await api.unary(ScheduleService.method.getSchedule, { ...named, next: runsMax }, { signal });
      const { runs } = schedule ? await api.unary(ScheduleService.method.listRuns, named, { signal }) : { runs: [] };
      return { schedule, next, skipping, runs };
    },
    [],
    { everyMs: ({ schedule }) => pauseFor(schedule?.body.length ?? 0, 2000) },
  );
  const { schedule, next = [], skipping } = polled.value ?? {};
  return (
    <Page
      title={name}
      under={{ title: "Schedules", href: href("schedules") }}
      state={schedule && <State of={schedule} next={next[0]} skipping={skipping} />}
      tools={schedule && may("queue-send", name) && <PauseButton of={schedule} />}
    >
      <Loaded of={polled}>
        {({ runs }) => {
          if (schedule === undefined) {
            return (
              <Card>
                <Empty>There is no such schedule.</Empty>
              </Card>
            );
          }
          const coming = schedule.paused ? [] : next.map(msOf);
          return (
            <>
              {skipping && (
                <Notice tone="warn">
                  Runs have been skipped since {skipping.dueAt && moment(msOf(skipping.dueAt))}:{" "}
                  {skipping.skipped === "overlap" ? "an earlier message is still unacknowledged" : skipping.skipped}. Check the queue{" "}
                  <QueueLink of={schedule} /> and its consumers.
                </Notice>
              )}
              <Card>
                <Facts
                  of={{
                    Due: <Due of={schedule} />,
                    "Sends to": <QueueLink of={schedule} />,
                    "On overlap": overlaps[schedule.overlap],
                    "Missed runs": catchingUp(schedule),
                    Jitter: schedule.jitter && `up to ${span(msOf(schedule.jitter))}`,
                    Ends: schedule.endsAt && moment(msOf(schedule.endsAt)),
                    Group: schedule.group && <Name of={schedule.group} />,
                  }}
                />
              </Card>
              <div class="schedule">
                <div class="page">
                  <Calendar runs={runs} coming={coming} cut={runs.length === runsMax || coming.length === runsMax ? runsMax : undefined} />
                  <Ledger runs={runs} />
                </div>
                <div class="page">
                  <NextRuns coming={coming} paused={schedule.paused} />
                  <Card title="Message">
                    <Value of={schedule.body} name={name} />
                  </Card>
                </div>
              </div>
            </>
          );
        }}
      </Loaded>
    </Page>
  );
}

function NextRuns({ coming, paused }: { coming: readonly number[]; paused: boolean }) {
  return (
    <Card flush title="Next runs">
      {coming.length === 0 ? (
        <Empty>{paused ? "None while it is paused." : "No future runs."}</Empty>
      ) : (
        <Table
          label="Next runs"
          rows={coming.slice(0, nextShown)}
          keyOf={String}
          columns={[
            { title: "Due", cell: moment },
            { title: "From now", number: true, cell: (ms) => <When at={ms} /> },
          ]}
        />
      )}
    </Card>
  );
}

function Ledger({ runs }: { runs: readonly ScheduleRun[] }) {
  const day = param("day");
  const shown = day === "" ? runs : runs.filter((run) => isOn(run, day));
  return (
    <Card flush title={day === "" ? "History" : `History for ${day}`} tools={day !== "" && <a href={here({ day: undefined })}>All days</a>}>
      {shown.length === 0 ? (
        <Empty>{day === "" ? "No runs yet." : "No runs on this day."}</Empty>
      ) : (
        <div class="schedule-ledger">
          <Table
            label="History"
            rows={shown}
            keyOf={({ number }) => String(number)}
            columns={[
              { title: "Due", cell: dueOf },
              { title: "Result", cell: (run) => <Outcome of={run} /> },
              { title: "Message", number: true, minor: true, cell: ({ messageId }) => (messageId > 0n ? String(messageId) : "") },
            ]}
          />
        </div>
      )}
    </Card>
  );
}

function dueOf({ dueAt, lastDueAt }: ScheduleRun): string {
  const first = dueAt ? msOf(dueAt) : 0;
  const last = lastDueAt ? msOf(lastDueAt) : first;
  return last === first ? moment(first) : `${moment(first)} to ${dayOf(last) === dayOf(first) ? clock(last) : moment(last)}`;
}

const reasons: Readonly<Record<string, string>> = {
  overlap: "the previous run was still active",
  missed: "missed during a pause or outage",
  "queue full": "the queue was full",
};

function Outcome({ of: run }: { of: ScheduleRun }) {
  if (run.skipped !== "") {
    return (
      <span class="row">
        <Badge tone="warn">
          {run.uncounted && "over "}
          {count(run.count)} skipped
        </Badge>
        {reasons[run.skipped] ?? run.skipped}
      </span>
    );
  }
  const lateMs = run.sentAt && run.dueAt ? msOf(run.sentAt) - msOf(run.dueAt) : 0;
  return (
    <span class="row">
      <Badge tone={run.waits || run.going ? "busy" : "good"}>
        {run.waits ? "waiting for the previous run" : run.going ? "running" : "sent"}
      </Badge>
      {run.manual ? "manual run" : lateMs >= 2000 && `${span(lateMs)} late`}
    </span>
  );
}
