"""Decides how many messages a consumer receives before it has a free handler for them."""

from __future__ import annotations

import contextlib
import math

from ._calls import Caller
from ._errors import FlotillaError
from ._tracing import leave_trace
from ._wire import int_of

HOLD_SECONDS = 0.1  # a message whose handler has not started by then is returned
_MESSAGES_MAX = 100
_GATHER_SECONDS_MAX = 0.01
_SMOOTHING = 0.1
_FIRST_CHECK, _NEXT_CHECK = 32, 2000  # how many messages are handled before the queue's settings are read, and again
# Any other setting rules out prefetching. After a crash, a prefetched message has used a delivery attempt, so
# `deliveries_max` could dead-letter it before it was started. Under a limit, it would take another consumer's share.
_HARMLESS_SETTINGS = frozenset("visibility deadLetterQueue delay messagesMax dedupWindow jobRetention".split())


class Prefetch:
    """Allows one round trip of work, while handlers finish faster than that."""

    def __init__(self, caller: Caller, queue: str, concurrency: int) -> None:
        self.version = 0
        """The version of the settings that allow prefetching, or 0. A receive that prefetches must require it."""
        self._caller = caller
        self._tasks = caller.link.tasks
        self._queue = queue
        self._concurrency = concurrency
        self._round_trip = 0.0
        self._handler_seconds = math.inf
        self._until_check = _FIRST_CHECK

    @property
    def _quick(self) -> bool:
        """Whether handlers finish within a round trip."""
        return self._handler_seconds < self._round_trip

    @property
    def gather_seconds(self) -> float:
        """How long a receive or an ack may wait for running handlers, so that one request covers them all."""
        return min(self._round_trip, _GATHER_SECONDS_MAX) if self._quick else 0

    @property
    def messages(self) -> int:
        if not self.version or self._handler_seconds >= min(self._round_trip, HOLD_SECONDS / 2):
            return 0
        seconds = min(self._round_trip, HOLD_SECONDS / 4)
        return min(int(self._concurrency * seconds / max(self._handler_seconds, 1e-6)), _MESSAGES_MAX)

    def received(self, seconds: float) -> None:
        self._round_trip = _smoothed(self._round_trip or seconds, min(seconds, 1))

    def handled(self, seconds: float) -> None:
        known = self._handler_seconds < math.inf
        self._handler_seconds = _smoothed(self._handler_seconds, seconds) if known else seconds
        if not self.version and self._quick:
            self._until_check -= 1
            if not self._until_check:
                self._tasks.spawn(self._check())

    def stop(self) -> None:
        """Stop prefetching until handlers have been quick for a while, and the settings have been read again."""
        if self.version:
            self.version, self._until_check = 0, _FIRST_CHECK

    async def _check(self) -> None:
        leave_trace()
        with contextlib.suppress(FlotillaError):
            response = await self._caller.read("QueueService/GetQueue", {"queue": self._queue})
            if _HARMLESS_SETTINGS.issuperset(response["queue"].get("settings", ())):
                self.version = int_of(response, "version")
        self._until_check = _NEXT_CHECK


def _smoothed(average: float, sample: float) -> float:
    return average + (sample - average) * _SMOOTHING
