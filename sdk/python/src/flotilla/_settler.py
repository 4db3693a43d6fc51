"""Acks and nacks the messages of a consumer, several per request."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable

from ._calls import Caller, RetryLoop
from ._errors import FlotillaError, UnavailableError, copy_of
from ._message import AsyncMessage
from ._tasks import Signal
from ._wire import Json, error_of_result, wrong_server

ACK: tuple[str, Json] = "AckMessages", {}
UNTRIED: tuple[str, Json] = "NackMessages", {"untried": True}

_RECEIPTS_MAX = 1000
_SETTLE_SECONDS = 10  # how long a stopping consumer retries acks and nacks

Settled = Callable[[BaseException | None], None]
_Group = list[tuple[AsyncMessage, Settled]]


class Settler:
    """Retries each request across outages, until shortly after `grace_over` fires."""

    def __init__(self, caller: Caller, queue: str, grace_over: Signal) -> None:
        self._caller = caller
        self._link = caller.link
        self._queue = queue
        self._sending: set[asyncio.Task[list[Exception | None]]] = set()
        self._stopping = False
        self._acks: _Group = []
        self._untried: _Group = []
        self._timer: asyncio.TimerHandle | None = None
        grace_over.add_done_callback(self._stop)

    def add(self, message: AsyncMessage, how: tuple[str, Json], gather: float, settled: Settled) -> None:
        """Settle a message with a method and its fields. `settled` then gets the error, or None.

        A plain ack or an untried nack waits for others, until the next flush or for `gather` seconds.
        """
        if how is ACK and message._results:
            how = how[0], {"results": message._results}
        if how is not ACK and how is not UNTRIED:
            self._start([(message, settled)], *how)
            return
        group = self._acks if how is ACK else self._untried
        group.append((message, settled))
        if len(group) == _RECEIPTS_MAX:
            self.flush()
        elif self._timer is None:
            self._timer = self._link.tasks.loop.call_later(gather, self.flush)

    def flush(self) -> bool:
        """Send the gathered messages in the next iteration of the event loop. Return whether there are any."""
        if self._timer is None:
            return False
        self._timer.cancel()
        for group, how in (self._acks, ACK), (self._untried, UNTRIED):
            if group:
                self._start(group, *how)
        self._acks, self._untried, self._timer = [], [], None
        return True

    def _start(self, group: _Group, method: str, fields: Json) -> None:
        self._sending.add(task := self._link.tasks.spawn(self._send(group, method, fields)))
        task.add_done_callback(functools.partial(self._finished, group))
        if self._stopping:
            self._limit(task)

    def _stop(self, _: Signal) -> None:
        self._stopping = True
        for task in self._sending:
            self._limit(task)

    def _limit(self, task: asyncio.Task[list[Exception | None]]) -> None:
        timer = self._link.tasks.loop.call_later(_SETTLE_SECONDS, task.cancel)
        task.add_done_callback(lambda _: timer.cancel())

    async def _send(self, group: _Group, method: str, fields: Json) -> list[Exception | None]:
        request = {"queue": self._queue, "receipts": [message.receipt for message, _ in group], **fields}
        write = functools.partial(self._caller.write, f"QueueService/{method}", request, self._link.request_id())
        results = (await RetryLoop(self._link, worked=True).retry(write)).get("results", ())
        if len(results) != len(group):
            raise wrong_server("the response does not match the request")
        return [error_of_result(result["error"]) if "error" in result else None for result in results]

    def _finished(self, group: _Group, task: asyncio.Task[list[Exception | None]]) -> None:
        self._sending.remove(task)
        text = "the consumer stopped before the server confirmed the ack or nack: the message may be redelivered"
        failure = UnavailableError(text, "UNREACHABLE", outcome_unknown=True) if task.cancelled() else task.exception()
        for at, (message, settled) in enumerate(group):
            error = task.result()[at] if failure is None else failure
            message._settled |= error is None
            settled(copy_of(error) if isinstance(error, FlotillaError) else error)
