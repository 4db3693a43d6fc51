// Components shared by the schedule list and the detail page.
import { equals } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { type Schedule, type ScheduleRun, ScheduleSchema, ScheduleService } from "#sdk/gen/flotilla/v1/schedule_pb.js";
import { may } from "../../access.js";
import { count, moment, msOf, span } from "../../format.js";
import { href } from "../../route.js";
import { api } from "../../session.js";
import { spell } from "../../text.js";
import { ask, requireUnchanged } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Badge, Name, None } from "../../ui/values.js";

export function Due({ of: { when, zone } }: { of: Schedule }) {
  switch (when.case) {
    case "cron":
      return (
        <>
          <code class="schedule-cron">{when.value}</code> <span class="quiet">{zone || "UTC"}</span>
        </>
      );
    case "every":
      return <>every {span(msOf(when.value))}</>;
    case "at":
      return <>once, at {moment(msOf(when.value))}</>;
    default:
      return <None />; // the credential may not see its queue
  }
}

export function QueueLink({ of: { queue } }: { of: Schedule }) {
  return queue === "" ? (
    <None />
  ) : (
    <a href={href("queues", { name: queue })}>
      <Name of={queue} />
    </a>
  );
}

interface StateProps {
  readonly of: Schedule;
  readonly next: Timestamp | undefined;
  readonly skipping: ScheduleRun | undefined;
}

export function State({ of: { paused, when }, next, skipping }: StateProps) {
  if (paused) {
    return (
      <Badge tone="warn" icon="paused">
        paused
      </Badge>
    );
  }
  if (skipping) {
    return <Badge tone="warn">skipping runs: {count(skipping.count)} so far</Badge>;
  }
  return when.case === undefined ? <None /> : next === undefined ? <Badge>finished</Badge> : <Badge tone="good">active</Badge>;
}

/** catchingUp describes what happens to runs that were missed during a pause or an outage. */
export function catchingUp({ catchUp = 1 }: Schedule): string {
  return catchUp === 0 ? "skipped" : catchUp === 1 ? "catch up on the latest" : `catch up on the latest ${catchUp}`;
}

export function PauseButton({ of: schedule }: { of: Schedule }) {
  const { name, paused: resume, queue } = schedule;
  if (!may("queue-send", name) || (resume && !may("queue-send", queue))) {
    return <None />;
  }
  const verb = resume ? "Resume" : "Pause";
  const asked = () =>
    ask({
      title: [verb, " ", <Name key="name" of={name} />, "?"],
      verb,
      body: (
        <p>
          {resume ? "Runs will resume." : "Runs stop until you resume the schedule. Sent messages are kept."} Runs missed during the pause:{" "}
          {catchingUp(schedule)}.
        </p>
      ),
      command: changeCommand(`schedule ${verb.toLowerCase()}`, [name]),
      run: async (scope) => {
        // A credential that cannot see the queue cannot read the schedule either.
        if (queue !== "") {
          const now = (await api.unary(ScheduleService.method.getSchedule, { namespace: scope.namespace, name })).schedule;
          requireUnchanged(now !== undefined && equals(ScheduleSchema, { ...now, paused: resume, offsets: schedule.offsets }, schedule));
        }
        await api.unary(ScheduleService.method.pauseSchedule, { ...scope, name, resume });
        return [<Name key="name" of={name} />, resume ? " has resumed." : " is paused."];
      },
    });
  return (
    <button type="button" onClick={asked} aria-label={`${verb} ${spell(name)}`}>
      {verb}
    </button>
  );
}
