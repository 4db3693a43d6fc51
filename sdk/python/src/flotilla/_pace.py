"""Decides how many messages a consumer prefetches, and how long a request waits for running handlers."""

from __future__ import annotations

HOLD_SECONDS = 0.1  # a prefetched message whose handler has not started by then is returned
PREFETCH_VISIBILITY_MIN = 10 * HOLD_SECONDS
_PREFETCHED_MAX = 100
_PREFETCH_AFTER = 16  # how many handlers must finish before prefetching starts, or starts again
_GATHER_SECONDS_MAX = 0.01
_SAMPLES = 8  # roughly the number of samples in a moving average


class HandlerPace:
    """Compares the average duration of a handler with that of a receive."""

    def __init__(self) -> None:
        self._round_trip = 0.0
        self._handler_seconds = 0.0
        self._handled = 0

    @property
    def gather_seconds(self) -> float:
        """How long a receive or an ack may wait. Waiting is worthwhile only if handlers finish within a round trip."""
        quick = self._handled and self._handler_seconds < self._round_trip
        return min(self._round_trip, _GATHER_SECONDS_MAX) if quick else 0

    def ahead(self, concurrency: int) -> int:
        """Return how many messages to prefetch: one round trip of work, if handlers finish faster than that."""
        seconds = min(self._round_trip, HOLD_SECONDS / 2)
        if self._handled < _PREFETCH_AFTER or self._handler_seconds >= seconds:
            return 0
        return min(int(concurrency * seconds / max(self._handler_seconds, 1e-6)), _PREFETCHED_MAX)

    def received(self, seconds: float) -> None:
        self._round_trip = self._round_trip or seconds
        self._round_trip += (min(seconds, 1) - self._round_trip) / _SAMPLES

    def finished(self, seconds: float) -> None:
        self._handled += 1
        self._handler_seconds += (seconds - self._handler_seconds) / min(self._handled, _SAMPLES)

    def reset(self) -> None:
        """Stop prefetching until enough handlers have finished again."""
        self._handled = 0
