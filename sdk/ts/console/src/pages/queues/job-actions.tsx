import { type Job, JobState } from "#sdk/gen/flotilla/v1/job_pb.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may } from "../../access.js";
import { api } from "../../session.js";
import { ask } from "../../ui/act.js";
import { changeCommand } from "../../ui/command.js";
import { Name } from "../../ui/values.js";

export function JobActions({ job }: { job: Job }) {
  if (job.currentQueue === "" || !may("queue-receive", job.currentQueue)) {
    return null;
  }
  const dead = job.state === JobState.DEAD;
  return (
    <>
      <button type="button" class="destructive" onClick={() => cancel(job)}>
        Cancel job…
      </button>
      {(dead ? may("queue-send", job.queue) : job.dueAt !== undefined) && (
        <button type="button" class="primary" onClick={() => retry(job, dead)}>
          {dead ? "Retry" : "Run now"}
        </button>
      )}
    </>
  );
}

function retry({ id, queue, currentQueue }: Job, dead: boolean): void {
  const request = { queue: currentQueue, id };
  ask({
    title: dead ? `Retry job ${id}?` : `Run job ${id} now?`,
    verb: dead ? "Retry" : "Run now",
    body: dead ? (
      <p>
        It moves back to <Name of={queue} />, and its delivery count is reset.
      </p>
    ) : (
      <p>It skips the rest of its delay.</p>
    ),
    command: changeCommand("job retry", [queue, String(id)]),
    said: `Job ${id} is ready to run.`,
    run: (scope) =>
      dead
        ? api.unary(QueueService.method.redriveMessage, { ...scope, ...request, to: queue })
        : api.unary(QueueService.method.rescheduleMessage, { ...scope, ...request }),
  });
}

function cancel({ id, queue, currentQueue }: Job): void {
  const request = { queue: currentQueue, id, running: true };
  ask({
    title: `Cancel job ${id}?`,
    verb: "Cancel job",
    confirm: String(id),
    body: <p>Its message is deleted, so it cannot be retried. If it is running, its handler is signaled at the next heartbeat.</p>,
    command: changeCommand("job cancel", [queue, String(id)]),
    said: `Job ${id} was canceled.`,
    run: (scope) => api.unary(QueueService.method.cancelMessage, { ...scope, ...request }),
  });
}
