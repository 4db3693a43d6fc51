"""Caches a client's recent denials, so that a caller who is over a limit does not use up the tenant's request rate."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from math import inf
from time import monotonic

from ._direct import to_loop
from ._rate_limit import Limit, RateLimitResult

_CAPACITY = 10_000
_LIFETIME_SECONDS_MAX = 1  # a refund by another client can go unnoticed for this long


@dataclass(frozen=True, slots=True)
class _Denial:
    limit: Limit
    cost: int
    result: RateLimitResult
    received_at: float
    requested_at: float

    def result_at(self, now: float, cost: int) -> RateLimitResult:
        age = timedelta(seconds=now - self.received_at)
        extra = timedelta(seconds=(cost - self.cost) * self.limit.seconds / self.limit.rate)
        retry_after = min(self.result.retry_after + extra, self.result.reset_after)
        return RateLimitResult(False, self.result.remaining, retry_after - age, self.result.reset_after - age)


class Denials:
    """The latest denial of each bucket. A bucket is identified by its namespace and name.

    Any thread may read the denials, but only the event loop changes them.
    """

    def __init__(self) -> None:
        self._denials: OrderedDict[tuple[str, str], _Denial] = OrderedDict()
        self._generation = 0  # counts calls of `forget`, which can make a denial in flight stale

    async def check(
        self, bucket: tuple[str, str], limit: Limit, cost: int, send: Callable[[], Awaitable[RateLimitResult]]
    ) -> RateLimitResult:
        """Return a cached denial if it applies. Otherwise call `send`, and cache a denial from it."""
        now, generation = monotonic(), self._generation
        if (cached := self.pending(bucket, limit, cost, _LIFETIME_SECONDS_MAX)) is not None:
            return cached
        result = await send()
        if result.allowed and bucket not in self._denials:
            return result
        await to_loop()
        if bucket in self._denials and (not result.allowed or self._denials[bucket].limit.seconds == limit.seconds):
            del self._denials[bucket]
        if not result.allowed and generation == self._generation:
            # The lifetime starts with the request, so that a slow response cannot prolong the denial.
            self._denials[bucket] = _Denial(limit, cost, result, monotonic(), now)
            if len(self._denials) > _CAPACITY:
                self._denials.popitem(last=False)
        return result

    def pending(self, bucket: tuple[str, str], limit: Limit, cost: int, age_max: float = inf) -> RateLimitResult | None:
        """Return a denial that applies to a check, and whose retry time has not come."""
        now, denial = monotonic(), self._denials.get(bucket)
        if denial is None or now >= denial.requested_at + min(denial.result.retry_after.total_seconds(), age_max):
            return None
        return denial.result_at(now, cost) if limit == denial.limit and cost >= denial.cost else None

    def forget(self, bucket: tuple[str, str]) -> None:
        """Drop the denial of a bucket that may have gained tokens."""
        self._generation += 1
        self._denials.pop(bucket, None)
