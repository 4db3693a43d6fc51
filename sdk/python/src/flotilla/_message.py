"""Outgoing, stored and received messages."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from datetime import datetime, timedelta
from typing import Any, Literal

from ._calls import Caller
from ._delay import snooze_seconds
from ._direct import any_thread
from ._errors import FlotillaError, LostError, QuotaError, UnavailableError, invalid
from ._jobs import Job, checked_result, message_content
from ._wire import (
    Data,
    Duration,
    Json,
    bytes_of,
    datetime_of,
    error_of_result,
    int_of,
    timedelta_of,
    to_bytes,
    to_duration,
    to_enum,
    to_timestamp,
)

_REASON_BYTES_MAX = 1024
_PROGRESS_BYTES_MAX = 1024
_PROGRESS_SECONDS = 2  # how long a progress report delays a consumer's handler at most


@dataclass(frozen=True, slots=True)
class NewMessage:
    """A message to send, with the options of `Queue.send`."""

    body: Data | Job
    _: KW_ONLY
    attributes: Mapping[str, str] | None = None
    delay: Duration | None = None
    at: datetime | None = None
    priority: int | None = None
    group: str | None = None
    dedup_id: str | None = None
    unique_key: str | None = None
    unique_until: Literal["begun", "done"] | None = None
    replace: bool = False
    max_wait: Duration | None = None


@dataclass(frozen=True, slots=True)
class Sent:
    """The result of sending one message."""

    id: int
    duplicate: bool
    """Whether `dedup_id` or `unique_key` matched an earlier message.

    If so, nothing was added, and `id` is the earlier message's ID.
    """
    error: FlotillaError | None = None
    """Why the message was rejected, if it was part of a batch."""
    handle: str | None = None
    """An unguessable reference to a tracked job. A duplicate has it only if its content equals the original's."""


@dataclass(frozen=True, slots=True)
class MessageInfo:
    """A message that was inspected without being received."""

    id: int
    body: bytes
    attributes: Mapping[str, str]
    priority: int
    group: str
    deliveries: int
    sent_at: datetime
    dead_from: str
    """For a dead letter, the source queue."""
    reason: str
    """The reason given for the last nack or for dead-lettering."""
    state: str
    """One of "ready", "delayed" or "in flight"."""
    due_at: datetime | None = None
    """When a delayed message becomes available."""

    @property
    def text(self) -> str:
        return self.body.decode()


class AsyncMessage:
    """A received message. It is redelivered unless it is acknowledged before its visibility timeout expires."""

    id: int
    queue: str
    body: bytes
    attributes: Mapping[str, str]
    group: str
    deliveries: int
    """The number of deliveries, including this one."""
    sent_at: datetime
    receipt: str
    tracked: bool
    """Whether the message is tracked as a job, so that it can have progress and a result."""
    attempt_timeout: timedelta | None
    """The time limit of this delivery, if it has one."""

    def __init__(self, caller: Caller, queue: str, message: Json, received: Json | None = None) -> None:
        self.id = int_of(message, "id")
        self.queue = queue
        self.body = bytes_of(message, "body")
        self.attributes = message.get("attributes", {})
        self.group = message.get("group", "")
        self.deliveries = int_of(message, "deliveries")
        self.sent_at = datetime_of(message["sentAt"])
        self.receipt = message["receipt"]
        self.tracked = "tracked" in message
        self.attempt_timeout = timedelta_of(message, "attemptTimeout")
        self._caller = caller
        # `received` is the receive request. Without it, the message may be tracked, and its timeout is unknown.
        self._reports = self.tracked or received is None
        self._extension = None if received is None else {"visibility": received["visibility"]}
        self._results: list[bytes] = []
        self._stale = False  # the server has rejected the receipt of a tracked message
        self._settled = False
        self._cancelled = False
        self._saw_cancelled = False
        self._timed_out = False
        self._arrived = time.monotonic() if self.attempt_timeout else 0
        self._consumed = False  # a consumer extends its visibility timeout
        self._unsent_progress: bytes | None = None  # the consumer sends it with the next extension

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def cancelled(self) -> bool:
        """Whether the handler should stop, because the message was lost or canceled, or time has run out.

        Once a handler has seen True, returning does not acknowledge the message. If it finishes anyway, it calls `ack`.
        """
        self._saw_cancelled = self._cancelled
        return self._cancelled

    @property
    def timed_out(self) -> bool:
        """Whether the handler was cancelled because it exceeded `attempt_timeout`."""
        return self._timed_out

    @any_thread
    async def ack(self) -> None:
        """Acknowledge and delete the message. Raise LostError if its receipt is stale."""
        await self._settle("AckMessages", {})

    @any_thread
    async def nack(self, *, delay: Duration | None = None, reason: str = "", dead_letter: bool = False) -> None:
        """Return the message for redelivery, optionally after a delay, or move it to the dead-letter queue."""
        await self._settle("NackMessages", nack_request(delay, reason, dead_letter))

    @any_thread
    async def snooze(self, delay: Duration) -> None:
        """Return the message for redelivery after a delay of at most 12 h, without using an attempt."""
        await self._settle("NackMessages", snooze_request(delay))

    @any_thread
    async def extend(self, visibility: Duration | None = None) -> None:
        """Reset the visibility timeout, starting now. Defaults to the queue's setting."""
        extension = {"visibility": to_duration(visibility, "visibility")}
        await self._call("ExtendMessages", extension)
        self._extension = extension

    def set_result(self, result: Data) -> None:
        """Set the job's result, which is stored in the same commit as the acknowledgement.

        Call it before `ack` or `txn.ack`, or before the handler returns. It does nothing if the message is not tracked.
        It raises an InvalidError that is also a PermanentError above 16 KiB, or if the message was already settled
        without a result.
        """
        if self._reports:
            self._results = [checked_result(result, too_late=self._settled and not any(self._results))]

    async def report_progress(self, progress: Data) -> None:
        """Store up to 1 KiB as the job's progress, and restart the visibility timeout.

        It raises LostError if the job was canceled, and does nothing if the message is not tracked. For a message from
        `Queue.received`, call `extend` first to set the timeout. An outage or a rate limit is not an error: a consumer
        sends the latest progress later.
        """
        if not self._reports:
            return
        if self._extension is None:
            raise invalid("message", "its visibility timeout is unknown: call extend before report_progress")
        encoded = to_bytes(progress, "progress")
        # At a rate limit, reports would use up the allowance that extensions need.
        later = self._unsent_progress is not None or self._caller.link.throttled
        if later and self._consumed and len(encoded) <= _PROGRESS_BYTES_MAX and not self._stale:
            self._unsent_progress = encoded
            return
        caller = self._caller.within(min(self._caller.timeout, _PROGRESS_SECONDS)) if self._consumed else self._caller
        try:
            await self._call("ExtendMessages", {**self._extension, "progress": [encoded]}, caller)
        except LostError:
            self._stale = True
            raise
        except (UnavailableError, QuotaError):
            if self._consumed and len(encoded) <= _PROGRESS_BYTES_MAX:
                self._unsent_progress = encoded

    def __repr__(self) -> str:
        return f"<Message {self.id} of {self.queue!r}, delivery {self.deliveries}>"

    async def _flush_progress(self) -> None:
        """Make a last attempt to report unsent progress, before the message is settled."""
        if self._unsent_progress is not None and self._extension is not None:
            request = {**self._extension, "progress": [self._unsent_progress]}
            with contextlib.suppress(FlotillaError):  # the outcome matters more
                await self._call("ExtendMessages", request, self._caller.within(_PROGRESS_SECONDS))

    async def _settle(self, method: str, request: Json) -> None:
        if method == "AckMessages" and self._results:
            request = {**request, "results": self._results}
        await self._call(method, request)
        self._settled = True

    async def _call(self, method: str, request: Json, caller: Caller | None = None) -> None:
        request = {"queue": self.queue, "receipts": [self.receipt], **request}
        [result] = (await (caller or self._caller).write(f"QueueService/{method}", request))["results"]
        if "error" in result:
            raise error_of_result(result["error"])


def nack_request(delay: Duration | None, reason: str, dead_letter: bool) -> Json:
    return {"delay": to_duration(delay, "delay"), "reason": _shortened(reason), "deadLetter": dead_letter}


def snooze_request(delay: Duration) -> Json:
    return {"delay": to_duration(snooze_seconds(delay), "delay"), "untried": True}  # a reason would record a failure


def _shortened(reason: str) -> str:
    """Remove the middle of a long reason. It starts with the exception's class, and a traceback ends with its cause."""
    encoded, half = reason.encode(errors="replace"), _REASON_BYTES_MAX // 2 - 2  # leaves space for the ellipsis
    if len(encoded) > _REASON_BYTES_MAX:
        encoded = encoded[:half] + "…".encode() + encoded[-half:]
    return encoded.decode(errors="ignore")


def new_message(message: NewMessage | Data | Job) -> Json:
    if not isinstance(message, NewMessage):
        return message_content(message, None)
    default = "begun" if message.replace else "done"
    until = to_enum(message.unique_until or default, "unique_until", "UNIQUE_UNTIL_", "begun", "done")
    return {
        **message_content(message.body, message.attributes),
        "delay": to_duration(message.delay, "delay"),
        "at": to_timestamp(message.at, "at"),
        "priority": message.priority,
        "group": message.group,
        "dedupId": message.dedup_id,
        "uniqueKey": message.unique_key,
        "uniqueUntil": until if message.unique_key else None,
        "replace": message.replace or None,
        "maxWait": to_duration(message.max_wait, "max_wait"),
    }


def sent_of(result: Json) -> Sent:
    error = error_of_result(result["error"]) if "error" in result else None
    return Sent(int_of(result, "id"), "duplicate" in result, error, result.get("handle"))


def message_info(message: Json, state: str) -> MessageInfo:
    return MessageInfo(
        id=int_of(message, "id"),
        body=bytes_of(message, "body"),
        attributes=message.get("attributes", {}),
        priority=int_of(message, "priority"),
        group=message.get("group", ""),
        deliveries=int_of(message, "deliveries"),
        sent_at=datetime_of(message["sentAt"]),
        dead_from=message.get("deadFrom", ""),
        reason=message.get("reason", ""),
        state=state,
        due_at=datetime_of(message["dueAt"]) if message.get("dueAt") else None,
    )
