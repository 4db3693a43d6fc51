"""The parameters and results of rate limits."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ._errors import FlotillaError, invalid
from ._wire import Duration, Json, int_of, seconds_of, to_bytes, to_duration, to_seconds

_NAME_BYTES_MAX = 512
_TOKENS_MAX = (1 << 32) - 1
_PERIOD_SECONDS_MIN, _PERIOD_SECONDS_MAX = 0.001, 366 * 24 * 3600


@dataclass(frozen=True, slots=True)
class RateLimitResult:
    """The decision of a rate limiter, and the state of the bucket. It is truthy if the call is allowed."""

    allowed: bool
    """Whether the bucket had enough tokens. After a read or a refund, whether it has enough now."""
    remaining: int
    """The number of whole tokens that are left."""
    retry_after: timedelta
    """The time until the bucket has enough tokens, or zero if `allowed` is true."""
    reset_after: timedelta
    """The time until the bucket is full."""
    failed_open: FlotillaError | None = None
    """The error, if the check failed and was allowed only because of `fail_open`. The numbers are then zero."""
    throttled: FlotillaError | None = None
    """The quota error that kept a check with `fail_open` from reaching the bucket. The request is then denied."""

    def __bool__(self) -> bool:
        return self.allowed


@dataclass(frozen=True, slots=True)
class Limit:
    """A bucket's parameters. The client validates them so that an outage or a cached denial cannot hide a mistake."""

    rate: int
    seconds: float
    burst: int

    @staticmethod
    def of(rate: int, period: Duration, burst: int | None) -> Limit:
        if (seconds := to_seconds(period, "period", _PERIOD_SECONDS_MIN)) > _PERIOD_SECONDS_MAX:
            raise invalid("period", "must be at most 366 days")
        return Limit(_tokens("rate", rate), seconds, rate if burst is None else _tokens("burst", burst))

    def encode(self, name: str, cost: int) -> Json:
        if not isinstance(name, str):
            raise TypeError(f"name must be a str, not {type(name).__name__}")
        if not 1 <= len(to_bytes(name, "name")) <= _NAME_BYTES_MAX:
            raise invalid("name", f"must have 1 to {_NAME_BYTES_MAX} bytes")
        period, cost = to_duration(self.seconds, "period"), _tokens("cost", cost, self.burst)
        return {"name": name, "rate": self.rate, "period": period, "burst": self.burst, "cost": cost}


def rate_limit_result(result: Json) -> RateLimitResult:
    retry_after, reset_after = (timedelta(seconds=seconds_of(result, name)) for name in ("retryAfter", "resetAfter"))
    return RateLimitResult(result.get("allowed", False), int_of(result, "remaining"), retry_after, reset_after)


def _tokens(field: str, tokens: int, most: int = _TOKENS_MAX) -> int:
    if isinstance(tokens, bool) or not isinstance(tokens, int):
        raise TypeError(f"{field} must be an int, not {type(tokens).__name__}")
    if not 1 <= tokens <= most:
        raise invalid(field, f"must be from 1 to {most}, not {tokens}")
    return tokens
