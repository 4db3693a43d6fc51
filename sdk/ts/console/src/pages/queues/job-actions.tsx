import { FlotillaError } from "#sdk/errors.js";
import { type Job, JobState } from "#sdk/gen/flotilla/v1/job_pb.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { may, namespace } from "../../access.js";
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
  const request = { namespace: namespace.value, queue: currentQueue, id };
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
    run: async (requestId) => {
      if (dead) {
        await api.unary(QueueService.method.redriveMessage, { ...request, to: queue, requestId }).catch(explain);
      } else {
        await api.unary(QueueService.method.rescheduleMessage, { ...request, requestId }).catch(explain);
      }
      return `Job ${id} is ready to run.`;
    },
  });
}

function cancel({ id, queue, currentQueue }: Job): void {
  const request = { namespace: namespace.value, queue: currentQueue, id, running: true };
  ask({
    title: `Cancel job ${id}?`,
    verb: "Cancel job",
    confirm: String(id),
    body: <p>Its message is deleted, so it cannot be retried. If it is running, its handler is signaled at the next heartbeat.</p>,
    command: changeCommand("job cancel", [queue, String(id)]),
    run: async (requestId) => {
      await api.unary(QueueService.method.cancelMessage, { ...request, requestId }).catch(explain);
      return `Job ${id} was canceled.`;
    },
  });
}

function explain(error: unknown): never {
  const moved = error instanceof FlotillaError && (error.reason === "MESSAGE_NOT_FOUND" || error.reason === "MESSAGE_IN_FLIGHT");
  throw moved ? new Error("The job's state has changed. Close this dialog to see it.") : error;
}
