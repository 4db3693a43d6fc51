"""The status of tracked jobs."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Literal, TypeAlias

from ._errors import FlotillaError
from ._wire import Json, bytes_of, int_of, moment_of

JobState: TypeAlias = Literal["delayed", "ready", "running", "done", "dead", "canceled", "expired"]


@dataclass(frozen=True, slots=True)
class JobFailure:
    """A failed attempt."""

    attempt: int
    started_at: datetime | None
    failed_at: datetime | None
    error: str
    """The handler's error, or a description of a timeout. Above 512 bytes, its beginning and its end are kept."""


@dataclass(frozen=True, slots=True)
class JobSummary:
    """Identifies what a job was sent with, even after its message has been deleted."""

    kind: str
    group: str
    arguments: bytes
    """Up to 256 bytes from the start of the message body."""
    arguments_size: int
    """The size of the whole body in bytes."""


@dataclass(frozen=True, slots=True)
class JobInfo:
    """The status of a tracked message. Its ID stays the same through retries, dead-lettering and redrive."""

    id: int
    queue: str
    """The queue to which the job was sent."""
    current_queue: str | None
    """The queue that holds the message, or None once the message has been deleted."""
    state: JobState
    sent_at: datetime | None
    due_at: datetime | None
    started_at: datetime | None
    """When the latest attempt started."""
    finished_at: datetime | None
    attempts: int
    failures: list[JobFailure]
    """The last five failed attempts, oldest first."""
    progress: bytes
    result: bytes
    """Empty if there is none, and in `Queue.jobs`."""
    reason: str
    """Why the job was canceled, or why the result of a push request was not stored."""
    replaced_by: int | None
    summary: JobSummary | None = None
    """None unless the caller may read the queue's messages."""

    @property
    def finished(self) -> bool:
        return self.state not in ("delayed", "ready", "running")


class JobError(FlotillaError):
    """A job finished without success. The reason is "JOB_DEAD", "JOB_CANCELED" or "JOB_EXPIRED"."""

    job: JobInfo


def job_error(job: JobInfo) -> JobError:
    cause = job.failures[-1].error if job.state == "dead" and job.failures else job.reason
    if job.replaced_by:
        cause = f"replaced by job {job.replaced_by}"
    error = JobError(f"job {job.id} is {job.state}" + (f": {cause}" if cause else ""), f"JOB_{job.state.upper()}")
    error.job = job
    return error


def job_info(job: Json) -> JobInfo:
    return JobInfo(
        id=int_of(job, "id"),
        queue=job["queue"],
        current_queue=job.get("currentQueue"),
        state=job["state"].removeprefix("JOB_STATE_").lower(),
        sent_at=moment_of(job, "sentAt"),
        due_at=moment_of(job, "dueAt"),
        started_at=moment_of(job, "startedAt"),
        finished_at=moment_of(job, "finishedAt"),
        attempts=int_of(job, "attempts"),
        failures=[_failure(failure) for failure in job.get("failures", ())],
        progress=bytes_of(job, "progress"),
        result=bytes_of(job, "result"),
        reason=job.get("reason", ""),
        replaced_by=int_of(job, "replacedBy") or None,
        summary=_summary(job["summary"]) if "summary" in job else None,
    )


def _summary(summary: Json) -> JobSummary:
    kind, group = summary.get("kind", ""), summary.get("group", "")
    return JobSummary(kind, group, bytes_of(summary, "arguments"), int_of(summary, "argumentsSize"))


def _failure(failure: Json) -> JobFailure:
    started_at, failed_at = moment_of(failure, "startedAt"), moment_of(failure, "failedAt")
    return JobFailure(int_of(failure, "attempt"), started_at, failed_at, failure.get("error", ""))
