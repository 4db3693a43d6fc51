"""The rate limiter."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import timedelta

from ._calls import Caller
from ._direct import any_thread
from ._errors import FlotillaError, QuotaError, UnavailableError
from ._rate_limit import Limit, RateLimitResult, rate_limit_result
from ._txn_types import Condition
from ._wire import Fence, Json

_FAIL_OPEN_SECONDS = 1


class AsyncRateLimiter:
    """A distributed token bucket rate limiter. Each name has a separate bucket for each period, which starts full.

    `get` requires the read permission on the name, and the other calls require write. For `check` and `condition`,
    rate-limit-check is enough.
    """

    def __init__(self, caller: Caller, limit: Limit, fail_open: bool) -> None:
        self._caller = caller
        self._limit = limit
        self._fail_open = fail_open

    @any_thread
    async def check(
        self, name: str, cost: int = 1, *, fence: Fence | None = None, request_id: str | None = None
    ) -> RateLimitResult:
        """Take `cost` tokens if the bucket has them. A denial is a result, not an error, and takes nothing.

        The client caches a denial for up to a second, for the same limit and an equal or higher cost. A cost above the
        burst raises InvalidError. A check with a `fence` never fails open.
        """
        request = {"limit": self._limit.encode(name, cost), "fence": fence}
        fail_open = self._fail_open and fence is None
        caller = self._caller.within(min(self._caller.timeout, _FAIL_OPEN_SECONDS)) if fail_open else self._caller

        async def send() -> RateLimitResult:
            response = await caller.write("RateLimitService/CheckRateLimit", request, request_id)
            return rate_limit_result(response["result"])

        started_at = time.monotonic()
        try:
            # Only the server knows whether a request ID was already allowed, and whether a fence is stale.
            if request_id or fence:
                return await send()
            return await caller.link.denials.check((caller.namespace, name), self._limit, cost, send)
        except FlotillaError as error:
            if fail_open and (isinstance(error, UnavailableError) or _is_throttling(error)):
                return self._decide_locally(name, cost, error, started_at)
            raise

    @any_thread
    async def get(self, name: str, cost: int = 1) -> RateLimitResult:
        """Read a bucket without taking tokens. The result says whether `cost` would be allowed."""
        request = {"limit": self._limit.encode(name, cost)}
        return rate_limit_result((await self._caller.read("RateLimitService/GetRateLimit", request))["result"])

    async def refund(
        self, name: str, cost: int = 1, *, fence: Fence | None = None, request_id: str | None = None
    ) -> RateLimitResult:
        """Return `cost` tokens to a bucket, up to its burst."""
        request = {"limit": self._limit.encode(name, cost), "fence": fence}
        response = await self._add_tokens("RateLimitService/RefundRateLimit", name, request, request_id)
        return rate_limit_result(response["result"])

    async def reset(self, name: str, *, fence: Fence | None = None, request_id: str | None = None) -> None:
        """Fill the buckets of a name, for all periods."""
        await self._add_tokens("RateLimitService/ResetRateLimit", name, {"name": name, "fence": fence}, request_id)

    def condition(self, name: str, cost: int = 1) -> Condition:
        """Return a condition for a transaction's `when`. The bucket is in the transaction's namespace.

        The tokens are taken only if all conditions are true and the transaction commits. It never fails open.
        """
        return Condition({"rateLimit": self._limit.encode(name, cost)})

    def _decide_locally(self, name: str, cost: int, error: FlotillaError, started_at: float) -> RateLimitResult:
        """Decide a check that has failed. A flood can get the caller throttled, so that must not turn the limit off."""
        link = self._caller.link
        denial = link.denials.pending((self._caller.namespace, name), self._limit, cost)
        if not _is_throttling(error):
            # A check can time out because it waited on a quota.
            if link.last_quota_wait is None or link.last_quota_wait[0] < started_at:
                return RateLimitResult(True, 0, timedelta(), timedelta(), error) if denial is None else denial
            error = link.last_quota_wait[1]
        wait = timedelta(seconds=max(error.retry_after or 0, 0.001))
        return replace(RateLimitResult(False, 0, wait, wait) if denial is None else denial, throttled=error)

    async def _add_tokens(self, rpc: str, name: str, request: Json, request_id: str | None) -> Json:
        denials = self._caller.link.denials
        try:
            return await self._caller.write(rpc, request, request_id)
        finally:
            denials.forget((self._caller.namespace, name))


def _is_throttling(error: FlotillaError) -> bool:
    """Return whether an error is about the request rate of the API key or the tenant."""
    return isinstance(error, QuotaError) and error.metadata.get("limit", "").endswith("_per_second")
