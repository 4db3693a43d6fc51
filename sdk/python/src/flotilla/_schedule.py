"""Schedules, which send messages to queues when they are due."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from ._calls import Caller
from ._errors import invalid
from ._jobs import Job, message_content
from ._wire import (
    Data,
    Duration,
    Json,
    bytes_of,
    datetime_of,
    int_of,
    moment_of,
    timedelta_of,
    to_duration,
    to_enum,
    to_timestamp,
)


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A schedule and its upcoming runs."""

    name: str
    queue: str
    body: bytes
    cron: str | None
    every: timedelta | None
    at: datetime | None
    zone: str
    paused: bool
    next: list[datetime]
    skipping: Run | None = None
    """The latest history entry while runs are being skipped, for example because of an unacknowledged message."""


@dataclass(frozen=True, slots=True)
class Run:
    """An entry in a schedule's history: one run, or a series of skipped runs."""

    due_at: datetime | None
    message_id: int | None
    """The ID of the message, or None if the runs were skipped."""
    manual: bool
    going: bool
    skipped: str
    """Why the runs were skipped: "overlap", "missed" or "queue full"."""
    count: int
    """The number of skipped runs."""


class AsyncSchedules:
    """The schedules of a namespace."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def put(
        self,
        name: str,
        queue: str,
        body: Data | Job = b"",
        *,
        cron: str | None = None,
        every: Duration | None = None,
        at: datetime | None = None,
        zone: str = "",
        attributes: Mapping[str, str] | None = None,
        group: str = "",
        priority: int = 0,
        overlap: Literal["skip", "queue_one", "allow"] = "skip",
        catch_up: int | None = None,
        jitter: Duration | None = None,
        ends_at: datetime | None = None,
        paused: bool = False,
    ) -> datetime | None:
        """Create or replace a schedule, and return the time of its next run. Pass one of `cron`, `every` or `at`.

        :param zone: the time zone of `cron`, such as "Europe/Berlin". Defaults to UTC.
        :param overlap: what to do if the previous message is still unacknowledged when a run is due.
        :param catch_up: how many missed runs to send after an outage or a pause. Defaults to 1.
        :param paused: also pause the schedule. False does not resume it.
        """
        message = to_scheduled_message(queue, body, attributes, group, priority)
        timing = to_timing(cron, every, at, zone, overlap, catch_up, jitter, ends_at, paused)
        schedule = {"name": name, **message, **timing}
        return moment_of(await self._caller.write("ScheduleService/PutSchedule", {"schedule": schedule}), "nextAt")

    async def get(self, name: str) -> ScheduleInfo | None:
        """Return a schedule, or None."""
        response = await self._caller.read("ScheduleService/GetSchedule", {"name": name})
        return _schedule_info(response) if "schedule" in response else None

    async def run(self, name: str) -> int:
        """Send the schedule's message immediately, and return the message ID."""
        return int_of(await self._caller.write("ScheduleService/RunSchedule", {"name": name}), "messageId")

    async def pause(self, name: str) -> None:
        await self._caller.write("ScheduleService/PauseSchedule", {"name": name})

    async def resume(self, name: str) -> None:
        await self._caller.write("ScheduleService/PauseSchedule", {"name": name, "resume": True})

    async def runs(self, name: str) -> list[Run]:
        """Return the last 100 history entries, newest first."""
        response = await self._caller.read("ScheduleService/ListRuns", {"name": name})
        return [_run(run) for run in response.get("runs", ())]

    async def delete(self, name: str) -> bool:
        """Delete a schedule. Return whether it existed."""
        return "deleted" in await self._caller.write("ScheduleService/DeleteSchedule", {"name": name})

    async def scan(self, prefix: str = "") -> AsyncIterator[ScheduleInfo]:
        """Iterate over the schedules, sorted by name."""
        async for response in self._caller.pages("ScheduleService/ListSchedules", "schedules", prefix):
            yield _schedule_info(response)


def to_scheduled_message(
    queue: str, body: Data | Job, attributes: Mapping[str, str] | None, group: str, priority: int
) -> Json:
    return {"queue": queue, **message_content(body, attributes), "group": group, "priority": priority}


def to_timing(
    cron: str | None,
    every: Duration | None,
    at: datetime | None,
    zone: str,
    overlap: str,
    catch_up: int | None,
    jitter: Duration | None,
    ends_at: datetime | None,
    paused: bool,
) -> Json:
    if sum(when is not None for when in (cron, every, at)) != 1:
        raise invalid("schedule", "requires exactly one of cron, every or at")
    return {
        "cron": cron,
        "every": to_duration(every, "every"),
        "at": to_timestamp(at, "at"),
        "zone": zone,
        "overlap": to_enum(overlap, "overlap", "OVERLAP_", "skip", "queue_one", "allow"),
        "catchUp": catch_up,
        "jitter": to_duration(jitter, "jitter"),
        "endsAt": to_timestamp(ends_at, "ends_at"),
        "paused": paused,
    }


def _schedule_info(response: Json) -> ScheduleInfo:
    schedule = response["schedule"]
    return ScheduleInfo(
        name=schedule["name"],
        queue=schedule.get("queue", ""),
        body=bytes_of(schedule, "body"),
        cron=schedule.get("cron"),
        every=timedelta_of(schedule, "every"),
        at=moment_of(schedule, "at"),
        zone=schedule.get("zone", ""),
        paused="paused" in schedule,
        next=[datetime_of(moment) for moment in response.get("next", ())],
        skipping=_run(response["skipping"]) if "skipping" in response else None,
    )


def _run(run: Json) -> Run:
    return Run(
        due_at=moment_of(run, "dueAt"),
        message_id=int_of(run, "messageId") or None,
        manual="manual" in run,
        going="going" in run,
        skipped=run.get("skipped", ""),
        count=int_of(run, "count"),
    )
