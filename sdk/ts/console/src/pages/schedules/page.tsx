import "./schedules.css";
import { ScheduleService } from "#sdk/gen/flotilla/v1/schedule_pb.js";
import { pauseFor, read } from "../../poll.js";
import { href, param } from "../../route.js";
import { command } from "../../ui/command.js";
import { Filter, Pager, Table, useListing } from "../../ui/list.js";
import { Card, Empty, Loaded, Page } from "../../ui/page.js";
import { Name, When } from "../../ui/values.js";
import { Due, PauseButton, QueueLink, State } from "./parts.js";
import { SchedulePage } from "./schedule.js";

const seenBy = ["inspect", "queue-send"] as const;

export function SchedulesPage() {
  const name = param("name");
  return name === "" ? <Schedules /> : <SchedulePage key={name} name={name} />;
}

function Schedules() {
  const listed = useListing(
    seenBy,
    async (window, signal) => {
      const { schedules, more } = await read(ScheduleService.method.listSchedules, window, signal);
      return { rows: schedules.flatMap(({ schedule, next: [next], skipping }) => (schedule ? { schedule, next, skipping } : [])), more };
    },
    ({ rows }) =>
      pauseFor(
        rows.reduce((bytes, { schedule }) => bytes + schedule.body.length, 0),
        2000,
      ),
  );
  return (
    <Page
      title="Schedules"
      lead="Schedules send messages to queues at set times."
      tools={<Filter label="Filter by name prefix" actions={seenBy} />}
    >
      <Card flush>
        <Loaded of={listed}>
          {({ rows, more }) => (
            <>
              {rows.length === 0 ? (
                <Empty
                  command={param("prefix") ? undefined : command("schedule put", ["nightly", "reports", "all"], { cron: "30 2 * * *" })}
                >
                  {param("prefix") ? "No schedules match this prefix." : "There are no schedules here."}
                </Empty>
              ) : (
                <Table
                  label="Schedules"
                  rows={rows}
                  keyOf={({ schedule }) => schedule.name}
                  stacks
                  columns={[
                    {
                      title: "Schedule",
                      cell: ({ schedule: { name } }) => (
                        <a href={href("schedules", { name })}>
                          <Name of={name} />
                        </a>
                      ),
                    },
                    { title: "Due", minor: true, cell: ({ schedule }) => <Due of={schedule} /> },
                    { title: "Sends to", minor: true, cell: ({ schedule }) => <QueueLink of={schedule} /> },
                    {
                      title: "Next run",
                      wide: true,
                      cell: ({ schedule, next, skipping }) =>
                        schedule.paused || skipping || next === undefined ? (
                          <State of={schedule} next={next} skipping={skipping} />
                        ) : (
                          <When at={next} />
                        ),
                    },
                    { title: "Action", number: true, cell: ({ schedule }) => <PauseButton of={schedule} /> },
                  ]}
                />
              )}
              <Pager next={more ? rows.at(-1)?.schedule.name : undefined} />
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
