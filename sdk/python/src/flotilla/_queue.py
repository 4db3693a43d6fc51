"""Queues."""

from __future__ import annotations

import itertools
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, Literal, TypeVar, get_args

from ._calls import Caller, RetryLoop
from ._consumer import AsyncConsumer, ConsumerOptions, wait_for_messages
from ._direct import any_thread, to_loop
from ._errors import FlotillaError, InvalidError, NotFoundError, UnavailableError, invalid
from ._handles import opens
from ._job_info import JobInfo, JobState, job_error, job_info
from ._jobs import Job, JobKindWithResult
from ._message import AsyncMessage, MessageInfo, NewMessage, Sent, message_info, new_message, sent_of
from ._queue_control import (
    GroupLimits,
    GroupList,
    PauseResult,
    QueueGroup,
    QueuePause,
    limits_of,
    pause_of,
    pause_result,
    queue_group,
)
from ._tasks import Interrupted, invoke, until
from ._tracing import traced_messages
from ._wire import (
    Data,
    Duration,
    Fence,
    Json,
    int_of,
    moment_of,
    timedelta_of,
    to_duration,
    to_enum,
    to_seconds,
    to_timestamp,
)

T = TypeVar("T")

_VISIBILITY_SECONDS_MAX = 12 * 3600
_UPDATE_ATTEMPTS_MAX = 100
_DURATIONS = ("visibility", "retention", "delay", "dedup_window", "job_retention", "attempt_timeout")


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueSettings:
    """The settings of a queue. None and 0 mean the default, or no limit."""

    visibility: Duration | None = None
    """The visibility timeout: how long a received message is hidden from other consumers. Defaults to 30 s."""
    deliveries_max: int = 0
    """The number of deliveries after which a message goes to `dead_letter_queue`."""
    dead_letter_queue: str = ""
    retention: Duration | None = None
    delay: Duration | None = None
    messages_max: int = 0
    dedup_window: Duration | None = None
    fifo: bool = False
    """Deliver each group's messages in order, one at a time."""
    stops: bool = False
    """Stop a group when a message reaches `deliveries_max`. Requires `fifo`."""
    in_flight_max: int = 0
    deliveries_per_second: float = 0
    group_in_flight_max: int = 0
    group_deliveries_per_second: float = 0
    job_retention: Duration | None = None
    """Track new messages as jobs, and keep a finished job for this long, from 1 min to 30 days. See `Queue.job`."""
    attempt_timeout: Duration | None = None
    """The time limit per attempt, from 1 s to 7 days. A longer attempt fails, and its handler is cancelled."""


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """A queue's settings and message counts."""

    name: str
    settings: QueueSettings
    ready: int
    in_flight: int
    delayed: int
    dead: int
    oldest_at: datetime | None
    has_push_target: bool = False
    pause: QueuePause | None = None
    """Set if the whole queue is paused."""
    paused_groups: int = 0


class AsyncQueue:
    """A queue with at-least-once delivery. It is created when its first message is sent."""

    name: str

    def __init__(self, caller: Caller, name: str) -> None:
        self.name = name
        self._caller = caller

    @any_thread
    async def send(
        self,
        body: Data | Job,
        *,
        attributes: Mapping[str, str] | None = None,
        delay: Duration | None = None,
        at: datetime | None = None,
        priority: int | None = None,
        group: str | None = None,
        dedup_id: str | None = None,
        unique_key: str | None = None,
        unique_until: Literal["begun", "done"] | None = None,
        replace: bool = False,
        max_wait: Duration | None = None,
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> Sent:
        """Send a message of up to 256 KiB.

        :param delay: delay delivery by this duration.
        :param at: delay delivery until this time.
        :param priority: from 0 to 9. Messages with a higher priority are delivered first.
        :param group: the message group. Groups are served fairly, and a FIFO queue preserves each group's order.
        :param dedup_id: messages with the same ID are enqueued only once within the queue's `dedup_window`.
        :param unique_key: the queue holds at most one message with this key.
        :param unique_until: reserve `unique_key` until the message is received ("begun") or finished ("done").
            Defaults to "done", or to "begun" with `replace`.
        :param replace: debounce: cancel the waiting message with the same `unique_key`, so that the delay starts again.
            A message in flight is not replaced. It also requires the `queue-receive` permission.
        :param max_wait: with `replace`, end the delay at most this long after the first replaced message was sent.
        """
        message = NewMessage(
            body,
            attributes=attributes,
            delay=delay,
            at=at,
            priority=priority,
            group=group,
            dedup_id=dedup_id,
            unique_key=unique_key,
            unique_until=unique_until,
            replace=replace,
            max_wait=max_wait,
        )
        [sent] = await self.send_all([message], fence=fence, request_id=request_id)
        if sent.error is not None:
            raise sent.error
        return sent

    @any_thread
    async def send_all(
        self, messages: Iterable[NewMessage | Data | Job], *, fence: Fence | None = None, request_id: str | None = None
    ) -> list[Sent]:
        """Send up to 1,000 messages. A rejected message has an `error` in its result, and does not affect others."""
        if isinstance(messages, (str, bytes)):
            raise TypeError("send_all expects an iterable of messages: use send for a single message")
        if not (encoded := [new_message(message) for message in messages]):
            return []
        encoded = traced_messages(self._caller.tracing, encoded)
        response = await self._write("SendMessages", {"messages": encoded, "fence": fence}, request_id)
        return [sent_of(result) for result in response["results"]]

    @any_thread
    async def receive(
        self, limit: int = 1, *, wait: Duration = 0, visibility: Duration | None = None
    ) -> list[AsyncMessage]:
        """Receive up to `limit` messages (at most 100), waiting up to `wait` for the first.

        Acknowledge each message before its visibility timeout expires, or it is redelivered.
        """
        if limit < 1:
            raise invalid("limit", "must be at least 1")
        deadline = time.monotonic() + to_seconds(wait, "wait")
        request = {"limit": limit, "visibility": to_duration(visibility, "visibility")}
        query = {"queue": self.name}
        while not (messages := (await self._write("ReceiveMessages", request)).get("messages", ())):
            if (left := deadline - time.monotonic()) <= 0:
                break
            await to_loop()
            try:
                await until(wait_for_messages(self._caller, self.name, RetryLoop(self._caller.link)), timeout=left)
            except Interrupted:
                if not (await self._caller.after_waiting().read("QueueService/AwaitMessages", query)).get("ready"):
                    break
        return [AsyncMessage(self._caller, self.name, message, request) for message in messages]

    def received(self, receipt: str) -> AsyncMessage:
        """Return a message without content for a receipt from another process, to ack, nack or extend it."""
        return AsyncMessage(self._caller, self.name, {"receipt": receipt, "sentAt": "1970-01-01T00:00:00Z"})

    @opens
    async def consume(
        self,
        handler: Callable[[AsyncMessage], object],
        *,
        concurrency: int = 10,
        visibility: Duration = 30,
        grace: Duration = 30,
        backoff: Callable[[int], Duration] | None = None,
        on_error: Callable[[Exception, AsyncMessage], object] | None = None,
    ) -> AsyncConsumer:
        """Start a consumer that calls `handler` for each message, and return it.

        A message is acknowledged when its handler returns. If the handler raises an exception, the message is retried
        after a delay. A PermanentError sends it to the dead-letter queue instead, and Snooze postpones it without
        using an attempt. While handlers finish within a round trip, the consumer prefetches up to 100 messages, unless
        the queue is FIFO or has limits.

        At the queue's `attempt_timeout`, the server fails the attempt, and the handler is cancelled. `on_error` gets
        the reason "ATTEMPT_TIMED_OUT", and "HANDLER_STUCK" if the handler keeps running. It then still counts toward
        `concurrency`.

        :param concurrency: the maximum number of concurrent handlers.
        :param visibility: the visibility timeout, which the consumer extends while a handler runs.
        :param grace: how long handlers can keep running after a stop before they are cancelled.
        :param backoff: returns the retry delay for a delivery count. The default doubles from 1 s to 5 min.
        :param on_error: called with errors from handlers and acknowledgements. By default, they are logged.
        """
        if not callable(handler):
            raise TypeError(f"handler must be callable, not {type(handler).__name__}")
        if not isinstance(concurrency, int) or concurrency < 1:
            raise invalid("concurrency", "must be a whole number, at least 1")
        seconds = to_seconds(visibility, "visibility", 1)
        if seconds > _VISIBILITY_SECONDS_MAX:
            raise invalid("visibility", "must be at most 12 h")
        options = ConsumerOptions(handler, concurrency, seconds, to_seconds(grace, "grace"), backoff, on_error)
        return AsyncConsumer(self._caller, self.name, options)

    async def info(self) -> QueueInfo:
        """Return the queue's settings and message counts."""
        return queue_info((await self._read("GetQueue", {}))["queue"])

    async def configure(self, settings: QueueSettings) -> None:
        """Replace all settings. To change only some of them, use `update`."""
        await self._set({"settings": _encode(settings)})

    async def update(self, change: Callable[[QueueSettings], QueueSettings]) -> None:
        """Change some settings, without undoing a concurrent change.

        `change` receives the current settings and returns the new settings, usually with `dataclasses.replace`. It is
        called again if they have changed meanwhile. After 100 attempts, this raises ConflictError.
        """
        for attempt in itertools.count(1):
            current = await self._read("GetQueue", {})
            changed = await invoke(change, queue_info(current["queue"]).settings)
            if not isinstance(changed, QueueSettings):
                raise TypeError(f"change must return a QueueSettings, not {type(changed).__name__}")
            # A newer server may have settings that this version does not know.
            request = {"settings": {**current["queue"].get("settings", {}), **_encode(changed)}}
            try:
                await self._set({**request, "ifVersion": int_of(current, "version")})
                return
            except FlotillaError as error:
                if error.reason != "VERSION_MISMATCH" or attempt == _UPDATE_ATTEMPTS_MAX:
                    raise

    async def peek(self, limit: int = 10, *, skip: int = 0) -> list[MessageInfo]:
        """Return up to 100 messages that are ready, without receiving them."""
        response = await self._read("PeekMessages", {"limit": limit, "skip": skip})
        return [message_info(message, "ready") for message in response.get("messages", ())]

    async def peek_delayed(self, limit: int = 10, *, skip: int = 0) -> list[MessageInfo]:
        """Return up to 100 delayed messages, earliest first."""
        response = await self._read("PeekMessages", {"limit": limit, "skip": skip, "delayed": True})
        return [message_info(message, "delayed") for message in response.get("messages", ())]

    async def purge(self) -> int:
        """Delete all messages and return their number."""
        return int_of(await self._write("PurgeQueue", {}), "messages")

    async def delete(self) -> None:
        """Delete the queue with its messages, settings and push target."""
        await self._write("PurgeQueue", {"remove": True})

    async def redrive(self, *, to: str | None = None, source: str | None = None) -> int:
        """Move this queue's dead letters to their source queues, or to the queue `to`. Return the number moved.

        With `source`, only the dead letters that came from that queue are moved.
        """
        if source == "":
            raise invalid("source", "must not be empty: omit it to move all dead letters")
        moved, token = 0, None
        while True:
            response = await self._write("RedriveMessages", {"to": to, "source": source, "pageToken": token})
            moved, token = moved + int_of(response, "moved"), response.get("nextPageToken")
            if not response.get("more") or not (response.get("moved") or token):
                return moved

    async def pause(self, *, group: str | None = None, reason: str = "") -> PauseResult:
        """Stop the deliveries of the queue, or of one group, to all consumers.

        Sends continue, running handlers finish, and paused messages do not expire. A message that was already
        delivered or prefetched can still start. The group "" contains the messages that were sent without one.
        """
        return pause_result(await self._write("PauseQueue", {"group": group, "reason": reason}))

    async def unpause(self, *, group: str | None = None) -> bool:
        """End the pause of the queue, or of one group. Return whether it was paused.

        Paused groups stay paused when the queue's pause ends, and a stopped FIFO group stays stopped.
        """
        return "wasPaused" in await self._write("UnpauseQueue", {"group": group})

    async def groups(self, limit: int = 20) -> GroupList:
        """Return up to 100 groups with the largest backlogs."""
        page = await self._read("ListGroups", {"limit": limit})
        return GroupList([queue_group(one) for one in page.get("groups", ())], "more" in page, "approximate" in page)

    async def group(self, name: str) -> QueueGroup:
        """Return one group, even if it has no messages."""
        return queue_group((await self._read("ListGroups", {"group": name}))["groups"][0])

    async def overridden_groups(self) -> AsyncIterator[QueueGroup]:
        """Yield the groups that are paused or override a limit, sorted by name."""
        after = None
        while True:
            page = await self._read("ListGroups", {"overridden": True, "limit": 100, "after": after})
            for group in map(queue_group, page.get("groups", ())):
                after = group.name
                yield group
            if not page.get("more"):
                return

    async def set_group_limits(
        self, group: str, *, in_flight_max: int | None = None, deliveries_per_second: float | None = None
    ) -> GroupLimits:
        """Override the limits of one group, and return its overrides after the change.

        An omitted limit does not change, and 0 removes the override. FIFO queues do not support `in_flight_max`.
        """
        request = {"group": group, "inFlightMax": in_flight_max, "deliveriesPerSecond": deliveries_per_second}
        return limits_of(await self._write("SetGroupLimits", request))

    async def resume_group(self, group: str, *, skip: bool = False) -> bool:
        """Resume a stopped group. Return whether it was stopped. This does not end a pause: see `unpause`.

        The message that stopped the group is redelivered. With `skip`, it goes to the dead-letter queue instead.
        """
        return "resumed" in await self._write("ResumeGroup", {"group": group, "skip": skip})

    async def message(self, id: int) -> MessageInfo | None:
        """Look up a message by ID without receiving it. Return None if it is not in the queue."""
        response = await self._read("GetMessage", {"id": id})
        if "message" not in response:
            return None
        state = response["state"].removeprefix("MESSAGE_STATE_").replace("_", " ").lower()
        return message_info({**response["message"], "dueAt": response.get("dueAt")}, state)

    async def cancel(self, id: int) -> None:
        """Delete a message that is not in flight. To cancel a running job, use `cancel_job`."""
        await self._write("CancelMessage", {"id": id})

    async def reschedule(self, id: int, *, delay: Duration | None = None, at: datetime | None = None) -> None:
        """Change when a message becomes available. Defaults to now."""
        request = {"id": id, "delay": to_duration(delay, "delay"), "at": to_timestamp(at, "at")}
        await self._write("RescheduleMessage", request)

    async def redrive_message(self, id: int, *, to: str | None = None) -> None:
        """Move one dead letter to its source queue, or to the queue `to`."""
        await self._write("RedriveMessage", {"id": id, "to": to})

    @any_thread
    async def job(self, job: Sent | int | str) -> JobInfo | None:
        """Return a job's status, or None if the job is unknown or its record has been deleted.

        `job` is the result of a send, an ID or a handle. A handle requires the `queue-send` permission, and an ID
        requires `queue-receive`. `inspect` allows both.
        """
        try:
            return await self._job(job)
        except NotFoundError as error:
            if error.reason == "JOB_NOT_FOUND":
                return None
            raise

    async def wait_job(self, job: Sent | int | str, *, timeout: Duration = 300) -> JobInfo:
        """Wait until a job is done, and return it. The wait continues through outages.

        Raise JobError if the job finishes in another state, and NotFoundError if it is unknown. After `timeout`, raise
        UnavailableError with the reason "TIMEOUT". That does not cancel the job.
        """
        seconds, request = to_seconds(timeout, "timeout"), {"queue": self.name, **_identify(job)}
        waiting = self._caller.wait_for(
            "JobService/GetJob", request, lambda got: job_info(got["job"]).finished, RetryLoop(self._caller.link)
        )
        try:
            info = job_info((await until(waiting, timeout=seconds))["job"])
        except Interrupted:
            text = f"timed out after {seconds:g} s while waiting for the job, which was not canceled"
            raise UnavailableError(text, "TIMEOUT") from None
        if info.state != "done":
            raise job_error(info)
        return info

    async def job_result(self, kind: JobKindWithResult[Any, T], job: Sent | int | str, *, timeout: Duration = 300) -> T:
        """Like `wait_job`, but return the result as an instance of the kind's result class."""
        if not isinstance(kind, JobKindWithResult):
            raise TypeError("the job kind has no result class: define it with JobKind(...).returning(...)")
        info = await self.wait_job(job, timeout=timeout)
        if not info.result:
            cause = info.reason or "it was acknowledged without one"
            raise FlotillaError(f"job {info.id} is done, but has no result: {cause}", "WRONG_STATE")
        try:
            return kind._result_codec.decode(info.result)
        except (TypeError, ValueError) as error:
            raise InvalidError(f"invalid result of job {info.id}: {error}", "INVALID_FIELD") from error

    async def jobs(self, state: JobState) -> AsyncIterator[JobInfo]:
        """Yield the jobs in one state, without their results. Finished jobs are listed by descending ID."""
        request = {"state": to_enum(state, "state", "JOB_STATE_", *get_args(JobState))}
        while True:
            page = await self._read_jobs("ListJobs", request)
            for job in page.get("jobs", ()):
                yield job_info(job)
            if "nextPageToken" not in page:
                return
            request["pageToken"] = page["nextPageToken"]

    async def cancel_job(self, job: Sent | int | str) -> None:
        """Cancel a job, even if it is running, and delete its message. Raise NotFoundError if that is already gone.

        The handler is cancelled at its next heartbeat, and the job is not retried.
        """
        await self._write("CancelMessage", {**_message_of(await self._job(job)), "running": True})

    async def retry_job(self, job: Sent | int | str) -> None:
        """Make a dead or delayed job ready now.

        Raise ConflictError if the job is running, and NotFoundError if its message has been deleted.
        """
        info = await self._job(job)
        if info.state == "dead":
            await self._write("RedriveMessage", {**_message_of(info), "to": info.queue})
        else:
            await self._write("RescheduleMessage", _message_of(info))

    def __repr__(self) -> str:
        return f"<Queue {self.name!r}>"

    async def _set(self, request: Json) -> None:
        # Without the list, the server keeps the newer settings that are unset.
        names = [field.name for field in fields(QueueSettings)]
        try:
            await self._write("SetQueue", {**request, "updateFields": names})
        except FlotillaError as error:
            if error.reason != "UNIMPLEMENTED" or "updateFields" not in str(error):
                raise
            await self._write("SetQueue", request)  # an older server, which always replaces all settings

    async def _job(self, job: Sent | int | str) -> JobInfo:
        return job_info((await self._read_jobs("GetJob", _identify(job)))["job"])

    async def _read_jobs(self, method: str, request: Json) -> Json:
        return await self._caller.read(f"JobService/{method}", {"queue": self.name, **request})

    async def _read(self, method: str, request: Json) -> Json:
        return await self._caller.read(f"QueueService/{method}", {"queue": self.name, **request})

    async def _write(self, method: str, request: Json, request_id: str | None = None) -> Json:
        return await self._caller.write(f"QueueService/{method}", {"queue": self.name, **request}, request_id)


def queue_info(queue: Json) -> QueueInfo:
    raw = queue.get("settings", {})
    settings: dict[str, Any] = {}
    for field in fields(QueueSettings):
        if (name := _camel(field.name)) in raw:
            settings[field.name] = timedelta_of(raw, name) if field.name in _DURATIONS else raw[name]
    settings["messages_max"] = int_of(raw, "messagesMax")
    return QueueInfo(
        name=queue["name"],
        settings=QueueSettings(**settings),
        ready=int_of(queue, "ready"),
        in_flight=int_of(queue, "inFlight"),
        delayed=int_of(queue, "delayed"),
        dead=int_of(queue, "dead"),
        oldest_at=moment_of(queue, "oldestAt"),
        has_push_target="hasPushTarget" in queue,
        pause=pause_of(queue),
        paused_groups=int_of(queue, "pausedGroups"),
    )


def _identify(job: Sent | int | str) -> Json:
    if not isinstance(job, Sent):
        return {"handle" if isinstance(job, str) else "id": job}
    if job.error is not None:
        raise job.error
    if not job.handle and not job.duplicate:
        text = "the message was sent, but its queue does not track jobs: set job_retention"
        raise FlotillaError(text, "JOB_NOT_TRACKED")
    return _identify(job.handle or job.id)


def _message_of(job: JobInfo) -> Json:
    if job.current_queue is None:
        raise NotFoundError(f"job {job.id} is {job.state}, and its message has been deleted", "MESSAGE_NOT_FOUND")
    return {"queue": job.current_queue, "id": job.id}


def _encode(settings: QueueSettings) -> Json:
    encoded = {field.name: getattr(settings, field.name) for field in fields(settings)}
    encoded |= {name: to_duration(encoded[name], name) for name in _DURATIONS}
    if not settings.attempt_timeout:
        encoded["attempt_timeout"] = None
    return {_camel(name): value for name, value in encoded.items()}


def _camel(name: str) -> str:
    head, *words = name.split("_")
    return head + "".join(word.title() for word in words)
