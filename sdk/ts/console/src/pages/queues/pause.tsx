// Pausing a queue, or one of its groups.
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import type { QueuePause } from "#sdk/gen/flotilla/v1/queue_control_pb.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may } from "../../access.js";
import { api } from "../../session.js";
import { ActDialog, ask, openDialog } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { TextField } from "../../ui/form.js";
import { Name, When } from "../../ui/values.js";

/** A Subject is a whole queue, or one group. The empty group has the messages that were sent without one. */
export interface Subject {
  readonly queue: string;
  readonly group?: string;
}

export function mayManage(queue: string): boolean {
  return may("queue-send", queue) && may("queue-receive", queue);
}

export function nameOf({ queue, group }: Subject): ComponentChildren {
  const name = <Name key="queue" of={queue} />;
  return group === undefined
    ? name
    : group === ""
      ? ["the ungrouped messages of ", name]
      : ["group ", <Name key="group" of={group} />, " of ", name];
}

const argsOf = ({ queue, group }: Subject) => (group === undefined ? [queue] : [queue, group]);

/** PausedBy says who set a pause, when and why. */
export function PausedBy({ of: { by, at, reason } }: { of: QueuePause }) {
  return (
    <>
      Paused <When at={at} /> by <Name of={by} />
      {reason && [": ", <Name key="reason" of={reason} max={1024} />]}
    </>
  );
}

/** togglePause opens the dialog that ends the given pause, or that sets one if there is none. */
export function togglePause(subject: Subject, pause: QueuePause | undefined): void {
  if (pause === undefined) {
    openDialog(<PauseForm of={subject} />);
    return;
  }
  ask({
    title: ["Unpause ", nameOf(subject), "?"],
    verb: "Unpause",
    body: (
      <>
        <p>
          <PausedBy of={pause} />
        </p>
        <p>This ends only this pause. Other pauses of the queue or its groups stay, and a stopped FIFO group stays stopped.</p>
      </>
    ),
    command: changeCommand("queue unpause", argsOf(subject)),
    said: "The pause has ended.",
    run: (scope) => api.unary(QueueService.method.unpauseQueue, { ...scope, ...subject, ifPause: pause.id }),
  });
}

function PauseForm({ of: subject }: { of: Subject }) {
  const typed = useSignal("");
  const reason = typed.value.trim();
  return (
    <ActDialog
      title={["Pause ", nameOf(subject), "?"]}
      verb="Pause"
      body={
        <>
          <p>Deliveries stop for all consumers. Sends continue, running jobs finish, and paused messages do not expire.</p>
          <TextField label="Reason" value={typed} hint="Shown with your name until the pause ends." />
        </>
      }
      command={changeCommand("queue pause", argsOf(subject), { reason: reason || undefined })}
      run={async (scope) => {
        const { pause, alreadyPaused } = await api.unary(QueueService.method.pauseQueue, { ...scope, ...subject, reason });
        return alreadyPaused && pause ? ["An earlier pause was kept. ", <PausedBy key="by" of={pause} />] : "Deliveries are paused.";
      }}
    />
  );
}
