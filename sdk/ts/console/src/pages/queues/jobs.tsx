import { useSignal } from "@preact/signals";
import { type Job, JobService, JobState, type JobSummary } from "#sdk/gen/flotilla/v1/job_pb.js";
import { stateNumber } from "#sdk/job-info.js";
import { count } from "../../format.js";
import { useRead } from "../../poll.js";
import { go, here, param } from "../../route.js";
import { type Column, Pager, Table } from "../../ui/list.js";
import { Card, Empty, Loaded } from "../../ui/page.js";
import { Choice, Name, None, When } from "../../ui/values.js";
import { Beginning, Reason } from "./messages.js";

const states = ["running", "ready", "delayed", "done", "dead", "canceled", "expired"] as const;
const jobsPerPage = 20;

/** Jobs lists the jobs of a tracked queue in one state. */
export function Jobs({ queue }: { queue: string }) {
  const state = states.find((one) => one === param("state")) ?? "running";
  const request = { queue, state: stateNumber(state), limit: jobsPerPage, pageToken: param("jobs") };
  const page = useRead(JobService.method.listJobs, request, { everyMs: 2000 });
  const tools = (
    <div class="row job-tools">
      <Choice label="Job state" of={states} value={state} onChange={(one) => go(here({ state: one, jobs: undefined }), true)} />
      <FindJob />
    </div>
  );
  return (
    <Card flush title="Jobs" tools={tools}>
      <Loaded of={page}>
        {({ jobs, nextPageToken }) =>
          jobs.length > 0 ? (
            <Table label="Jobs" rows={jobs} keyOf={({ id }) => String(id)} columns={columnsFor(request.state, jobs)} />
          ) : (
            <Empty>{nextPageToken || request.pageToken ? `This page has no ${state} jobs.` : `No jobs are ${state}.`}</Empty>
          )
        }
      </Loaded>
      <Pager key={state} name="jobs" next={page.value?.nextPageToken || undefined} />
    </Card>
  );
}

export function JobLink({ id }: { id: bigint }) {
  return (
    <a class="number" href={here({ job: String(id) })} aria-label={`Job ${id}`}>
      {String(id)}
    </a>
  );
}

function FindJob() {
  const id = useSignal("");
  const find = (event: Event) => {
    event.preventDefault();
    go(here({ job: id.value.trim() }));
  };
  return (
    <form class="row" onSubmit={find}>
      <input
        aria-label="Job ID"
        placeholder="Job ID"
        inputMode="numeric"
        required
        value={id.value}
        onInput={(event) => (id.value = event.currentTarget.value)}
      />
      <button type="submit">Find</button>
    </form>
  );
}

function Summary({ of: { kind, group, arguments: body, argumentsSize: size } }: { of: JobSummary }) {
  return (
    <>
      {kind && (
        <strong>
          <Name of={kind} max={40} />
        </strong>
      )}{" "}
      <Beginning of={{ body, size }} />
      {group && (
        <div class="quiet small">
          group <Name of={group} max={40} />
        </div>
      )}
    </>
  );
}

function columnsFor(state: JobState, jobs: readonly Job[]): Column<Job>[] {
  const running = state === JobState.RUNNING;
  const columns: (Column<Job> | false)[] = [
    { title: "Job", cell: ({ id }) => <JobLink id={id} /> },
    jobs.some(({ summary }) => summary) && {
      title: "Arguments",
      minor: true,
      cell: ({ summary }) => (summary ? <Summary of={summary} /> : <None />),
    },
    running && { title: "Progress", cell: ({ progress }) => (progress.length > 0 ? <Name of={progress} max={40} /> : <None />) },
    state === JobState.CANCELED
      ? { title: "Reason", cell: ({ reason, replacedBy }) => <Reason of={replacedBy ? `replaced by job ${replacedBy}` : reason} /> }
      : { title: "Last failure", minor: running, cell: ({ failures }) => <Reason of={failures.at(-1)?.error ?? ""} /> },
    { title: "Attempts", number: true, minor: true, cell: ({ attempts }) => count(attempts) },
    { title: "Sent", number: true, minor: state !== JobState.READY, cell: ({ sentAt }) => <When at={sentAt} /> },
    running && { title: "Started", number: true, cell: ({ startedAt }) => <When at={startedAt} /> },
    state === JobState.DELAYED && { title: "Due", number: true, cell: ({ dueAt }) => <When at={dueAt} /> },
    state >= JobState.DONE && { title: "Finished", number: true, cell: ({ finishedAt }) => <When at={finishedAt} /> },
  ];
  return columns.filter((column) => column !== false);
}
