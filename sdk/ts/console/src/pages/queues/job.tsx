import { type Job, type JobFailure, JobService, JobState } from "#sdk/gen/flotilla/v1/job_pb.js";
import { QueueService } from "#sdk/gen/flotilla/v1/queue_pb.js";
import { maySee } from "../../access.js";
import { count, size } from "../../format.js";
import { absentOn, never, read, usePoll, useRead } from "../../poll.js";
import { here, href } from "../../route.js";
import { spell } from "../../text.js";
import { Command, command } from "../../ui/command.js";
import { type Column, Table } from "../../ui/list.js";
import { Card, Facts, Loaded, Notice, Page } from "../../ui/page.js";
import { Value } from "../../ui/value.js";
import { Badge, Name, None, type Tone, When } from "../../ui/values.js";
import { JobActions } from "./job-actions.js";
import { JobLink } from "./jobs.js";

const tones: Partial<Record<JobState, Tone>> = {
  [JobState.RUNNING]: "busy",
  [JobState.DONE]: "good",
  [JobState.DEAD]: "bad",
  [JobState.EXPIRED]: "warn",
};

const failureColumns: readonly Column<JobFailure>[] = [
  { title: "Attempt", cell: ({ attempt }) => count(attempt) },
  { title: "Error", cell: ({ error }) => (error ? <bdi class="queue-reason job-error">{error}</bdi> : <None />) },
  { title: "Started", number: true, minor: true, cell: ({ startedAt }) => <When at={startedAt} /> },
  { title: "Failed", number: true, minor: true, cell: ({ failedAt }) => <When at={failedAt} /> },
];

export function JobDetails({ queue, id }: { queue: string; id: string }) {
  const polled = usePoll((signal) => findJob(queue, id, signal), [queue, id], { everyMs: (job) => (job?.currentQueue ? 1000 : 10_000) });
  const job = polled.value;
  return (
    <Page
      title={`Job ${id}`}
      under={{ title: spell(queue).slice(0, 40), href: here({ job: undefined }) }}
      state={job && <Badge tone={tones[job.state]}>{JobState[job.state]?.toLowerCase()}</Badge>}
      tools={job && <JobActions job={job} />}
    >
      <Loaded of={polled}>
        {(found) =>
          found ? (
            <JobCards job={found} />
          ) : (
            <Notice tone="warn">This queue has no job with this ID. The message was not tracked, or its record has been deleted.</Notice>
          )
        }
      </Loaded>
    </Page>
  );
}

/** Returns null if there is no such job. */
async function findJob(queue: string, id: string, signal: AbortSignal): Promise<Job | null> {
  if (!/^[1-9]\d{0,18}$/.test(id)) {
    throw new Error("A job ID is a positive whole number.");
  }
  return (await read(JobService.method.getJob, { queue, id: BigInt(id) }, signal).catch(absentOn("JOB_NOT_FOUND")))?.job ?? null;
}

function JobCards({ job }: { job: Job }) {
  const { id, currentQueue, failures, summary } = job;
  return (
    <>
      <Card title="Status">
        <Facts
          of={{
            Kind: summary?.kind && <Name of={summary.kind} />,
            Group: summary?.group && <Name of={summary.group} />,
            Sent: <When at={job.sentAt} />,
            Due: job.dueAt && <When at={job.dueAt} />,
            // A snooze takes back its attempt, so it looks like the delay of a new job.
            "Waiting for": job.state === JobState.DELAYED && (job.startedAt ? "a retry" : "the end of its delay or snooze"),
            Started: job.startedAt && <When at={job.startedAt} />,
            Finished: job.finishedAt && <When at={job.finishedAt} />,
            Attempts: count(job.attempts),
            Progress: job.progress.length > 0 && <Name of={job.progress} max={1024} />,
            Reason: job.reason,
            "Replaced by": job.replacedBy > 0n && <JobLink id={job.replacedBy} />,
            "Message in": currentQueue && (
              <a href={href("queues", { name: currentQueue })}>
                <Name of={currentQueue} />
              </a>
            ),
          }}
        />
        <Command text={command("job get", [job.queue, String(id)])} />
      </Card>
      {job.result.length > 0 && (
        <Card title="Result">
          <Value of={job.result} name={`job-${id}-result`} />
        </Card>
      )}
      {failures.length > 0 && (
        <Card flush title="Failed attempts" tools={<span class="quiet small">The last five are kept.</span>}>
          <Table label="Failed attempts" rows={failures} keyOf={(failure) => String(failures.indexOf(failure))} columns={failureColumns} />
        </Card>
      )}
      {currentQueue !== "" && maySee("queue-receive", currentQueue) ? (
        <Body queue={currentQueue} id={id} />
      ) : (
        summary && (
          <Card title="Arguments">
            {summary.arguments.length < summary.argumentsSize && (
              <p class="quiet">Only the start of {size(summary.argumentsSize)} is kept.</p>
            )}
            <Value of={summary.arguments} name={`job-${id}-arguments`} />
          </Card>
        )
      )}
    </>
  );
}

/** A body never changes, so it is not polled. */
function Body({ queue, id }: { queue: string; id: bigint }) {
  const found = useRead(QueueService.method.getMessage, { queue, id }, { everyMs: never });
  return (
    <Card title="Message">
      <Loaded of={found}>{({ message }) => message && <Value of={message.body} name={`message-${id}`} />}</Loaded>
    </Card>
  );
}
