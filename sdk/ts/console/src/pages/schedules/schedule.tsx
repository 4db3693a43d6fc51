import { type Queue, QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { Overlap, type ScheduleRun, ScheduleService } from "#sdk/gen/flotilla/v1/schedule_pb.js";
import { may, maySee } from "../../access.js";
import { clock, count, moment, msOf, span } from "../../format.js";
import { pauseFor, read, usePoll } from "../../poll.js";
import { here, href, param } from "../../route.js";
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
      const { schedule, next, skipping } = await read(ScheduleService.method.getSchedule, { name, next: runsMax }, signal);
      const { runs } = schedule ? await read(ScheduleService.method.listRuns, { name }, signal) : { runs: [] };
      const readsQueue = schedule && runs.some(({ going }) => going) && maySee("queue-receive", schedule.queue);
      const found = readsQueue && (await read(QueueService.method.getQueue, { queue: schedule.queue }, signal));
      return { schedule, next, skipping, runs, unfinished: unfinishedIn(found ? found.queue : undefined) };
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
        {({ runs, unfinished }) => {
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
                  <Ledger runs={runs} unfinished={unfinished} />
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

/** unfinishedIn describes an unfinished run. A schedule does not know whether a consumer has its message, but the queue's counts often do. */
function unfinishedIn(queue: Queue | undefined): string {
  return queue?.inFlight === 0n ? "queued" : queue?.ready === 0n && queue.delayed === 0n ? "running" : "queued or running";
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

function Ledger({ runs, unfinished }: { runs: readonly ScheduleRun[]; unfinished: string }) {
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
              { title: "Result", cell: (run) => <Outcome of={run} unfinished={unfinished} /> },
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

function Outcome({ of: run, unfinished }: { of: ScheduleRun; unfinished: string }) {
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
        {run.waits ? "waiting for the previous run" : run.going ? unfinished : "sent"}
      </Badge>
      {run.manual ? "manual run" : lateMs >= 2000 && `${span(lateMs)} late`}
    </span>
  );
}
