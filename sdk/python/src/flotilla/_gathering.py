"""Decides how long a consumer waits for running handlers, so that one request covers them all."""

from __future__ import annotations

import math

_SECONDS_MAX = 0.01
_SMOOTHING = 0.1


class Gathering:
    """Compares the average duration of a handler with that of a round trip to the server."""

    def __init__(self) -> None:
        self._round_trip = 0.0
        self._handler_seconds = math.inf

    @property
    def seconds(self) -> float:
        """How long a receive or an ack may wait. Waiting is worthwhile only if handlers finish within a round trip."""
        return min(self._round_trip, _SECONDS_MAX) if self._handler_seconds < self._round_trip else 0

    def received(self, seconds: float) -> None:
        self._round_trip = _smoothed(self._round_trip or seconds, min(seconds, 1))

    def handled(self, seconds: float) -> None:
        known = self._handler_seconds < math.inf
        self._handler_seconds = _smoothed(self._handler_seconds, seconds) if known else seconds


def _smoothed(average: float, sample: float) -> float:
    return average + (sample - average) * _SMOOTHING
