"""Queues."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, Literal

from ._calls import Caller, Lasting
from ._consumer import AsyncConsumer, ConsumerOptions, wait_for_messages
from ._errors import invalid
from ._handles import opens
from ._message import AsyncMessage, MessageInfo, NewMessage, Sent, message_info, new_message, sent_of
from ._tasks import Interrupted, until
from ._wire import Data, Duration, Fence, Json, int_of, moment_of, timedelta_of, to_duration, to_seconds, to_timestamp

_VISIBILITY_SECONDS_MAX = 12 * 3600
_DURATIONS = ("visibility", "retention", "delay", "dedup_window")


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueSettings:
    """The settings of a queue. None and 0 stand for the default, or for no limit."""

    visibility: Duration | None = None
    """How long a receiver has a message. The default is 30 s."""
    deliveries_max: int = 0
    """After this many deliveries a message goes to `dead_letter_queue`."""
    dead_letter_queue: str = ""
    retention: Duration | None = None
    delay: Duration | None = None
    messages_max: int = 0
    dedup_window: Duration | None = None
    fifo: bool = False
    """The messages of each group come one at a time, in order."""
    stops: bool = False
    """With `fifo`: a group stops at a message that has had all its deliveries."""
    in_flight_max: int = 0
    deliveries_per_second: float = 0
    group_in_flight_max: int = 0
    group_deliveries_per_second: float = 0


@dataclass(frozen=True, slots=True)
class QueueInfo:
    """A queue, and how many messages it has."""

    name: str
    settings: QueueSettings
    ready: int
    in_flight: int
    delayed: int
    dead: int
    oldest_at: datetime | None


class AsyncQueue:
    """A queue. It exists from its first message on, and delivers each message at least once."""

    name: str

    def __init__(self, caller: Caller, name: str) -> None:
        self.name = name
        self._caller = caller

    async def send(
        self,
        body: Data,
        *,
        attributes: Mapping[str, str] | None = None,
        delay: Duration | None = None,
        at: datetime | None = None,
        priority: int | None = None,
        group: str | None = None,
        dedup_id: str | None = None,
        unique_key: str | None = None,
        unique_until: Literal["begun", "done"] = "done",
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> Sent:
        """Send a message of up to 256 KiB.

        :param delay: nobody receives it before this time has passed, or before the moment `at`.
        :param priority: 0 to 9. The highest comes first.
        :param group: groups are served fairly, and in a FIFO queue each keeps its order.
        :param dedup_id: messages with the same id within the queue's `dedup_window` are one.
        :param unique_key: the queue has one message with this key at a time, until that is "begun" or "done".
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
        )
        [sent] = await self.send_all([message], fence=fence, request_id=request_id)
        if sent.error is not None:
            raise sent.error
        return sent

    async def send_all(
        self, messages: Iterable[NewMessage | Data], *, fence: Fence | None = None, request_id: str | None = None
    ) -> list[Sent]:
        """Send up to 1,000 messages. One that is refused has an `error` in its result, and keeps no other out."""
        if isinstance(messages, (str, bytes)):
            raise TypeError("send_all takes several messages: call send for one")
        if not (encoded := [new_message(message) for message in messages]):
            return []
        answer = await self._write("SendMessages", {"messages": encoded, "fence": fence}, request_id)
        return [sent_of(result) for result in answer["results"]]

    async def receive(
        self, limit: int = 1, *, wait: Duration = 0, visibility: Duration | None = None
    ) -> list[AsyncMessage]:
        """Receive up to `limit` messages, at most 100, and wait up to `wait` for the first. Acknowledge each."""
        if limit < 1:
            raise invalid("limit", "must be at least 1")
        deadline = time.monotonic() + to_seconds(wait, "wait")
        request = {"limit": limit, "visibility": to_duration(visibility, "visibility")}
        question = {"queue": self.name}
        while not (messages := (await self._write("ReceiveMessages", request)).get("messages", ())):
            if (left := deadline - time.monotonic()) <= 0:
                break
            try:
                await until(wait_for_messages(self._caller, self.name, Lasting(self._caller.link)), timeout=left)
            except Interrupted:
                if not (await self._caller.after_waiting().read("QueueService/AwaitMessages", question)).get("ready"):
                    break
        return [AsyncMessage(self._caller, self.name, message) for message in messages]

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
        """Start calling `handler` with each message, and return the running consumer.

        A message is acknowledged when the handler returns. If the handler raises, the message comes again later, or
        becomes a dead letter if the exception is a PermanentError.

        :param concurrency: how many handlers run at a time.
        :param visibility: how long messages outlive this process. The consumer extends it while handlers work.
        :param grace: how long handlers may go on after a stop before they are cancelled.
        :param backoff: returns the delay after a number of deliveries. The default doubles from 1 s to 5 min.
        :param on_error: gets the errors of handlers and of acknowledgements. By default they are logged.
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
        """Return the settings and the numbers of messages."""
        return queue_info((await self._read("GetQueue", {}))["queue"])

    async def configure(self, settings: QueueSettings) -> None:
        """Replace all settings. To change one, pass `dataclasses.replace` of those in `info`."""
        encoded = {field.name: getattr(settings, field.name) for field in fields(settings)}
        encoded |= {name: to_duration(encoded[name], name) for name in _DURATIONS}
        await self._write("SetQueue", {"settings": {_camel(name): value for name, value in encoded.items()}})

    async def peek(self, limit: int = 10, *, skip: int = 0) -> list[MessageInfo]:
        """Return up to 100 messages that are ready, without receiving them."""
        answer = await self._read("PeekMessages", {"limit": limit, "skip": skip})
        return [message_info(message, "ready") for message in answer.get("messages", ())]

    async def purge(self) -> int:
        """Remove all messages, and return how many there were."""
        return int_of(await self._write("PurgeQueue", {}), "messages")

    async def redrive(self, *, to: str | None = None) -> int:
        """Send this queue's dead letters back to where they come from, or `to` a queue, and return their number."""
        moved = 0
        while True:
            answer = await self._write("RedriveMessages", {"to": to})
            moved += int_of(answer, "moved")
            if not answer.get("more") or not answer.get("moved"):
                return moved

    async def resume_group(self, group: str, *, skip: bool = False) -> bool:
        """Let a group go on that has stopped at a message, with it or without. Report whether it had stopped."""
        return "resumed" in await self._write("ResumeGroup", {"group": group, "skip": skip})

    async def message(self, id: int) -> MessageInfo | None:
        """Return one message without receiving it, or None."""
        answer = await self._read("GetMessage", {"id": id})
        if "message" not in answer:
            return None
        return message_info(answer["message"], answer["state"].removeprefix("MESSAGE_STATE_").replace("_", " ").lower())

    async def cancel(self, id: int) -> None:
        """Remove a message that nobody has received."""
        await self._write("CancelMessage", {"id": id})

    async def reschedule(self, id: int, *, delay: Duration | None = None, at: datetime | None = None) -> None:
        """Change when a message can be received. The default is now."""
        request = {"id": id, "delay": to_duration(delay, "delay"), "at": to_timestamp(at, "at")}
        await self._write("RescheduleMessage", request)

    async def redrive_message(self, id: int, *, to: str | None = None) -> None:
        """Send one dead letter back."""
        await self._write("RedriveMessage", {"id": id, "to": to})

    def __repr__(self) -> str:
        return f"<Queue {self.name!r}>"

    async def _read(self, method: str, request: Json) -> Json:
        return await self._caller.read(f"QueueService/{method}", {"queue": self.name, **request})

    async def _write(self, method: str, request: Json, request_id: str | None = None) -> Json:
        return await self._caller.write(f"QueueService/{method}", {"queue": self.name, **request}, request_id)


def queue_info(queue: Json) -> QueueInfo:
    told = queue.get("settings", {})
    settings: dict[str, Any] = {}
    for field in fields(QueueSettings):
        if (name := _camel(field.name)) in told:
            settings[field.name] = timedelta_of(told, name) if field.name in _DURATIONS else told[name]
    settings["messages_max"] = int_of(told, "messagesMax")
    return QueueInfo(
        name=queue["name"],
        settings=QueueSettings(**settings),
        ready=int_of(queue, "ready"),
        in_flight=int_of(queue, "inFlight"),
        delayed=int_of(queue, "delayed"),
        dead=int_of(queue, "dead"),
        oldest_at=moment_of(queue, "oldestAt"),
    )


def _camel(name: str) -> str:
    head, *words = name.split("_")
    return head + "".join(word.title() for word in words)
