"""The types that `Client.transaction` uses. They are separate from `txn`, which refers to the blocking classes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from ._lock import AsyncLock
from ._rate_limit import RateLimitResult
from ._wire import Json


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition that the server evaluates. Use `Key` or `RateLimiter.condition` to create conditions."""

    _compare: Json

    def __bool__(self) -> bool:
        raise TypeError("a condition has no truth value: pass several in a list instead of using `and` or `not`")


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation in a transaction. Use the functions in `flotilla.txn` to create operations."""

    _kind: str
    _request: Json
    _result: Callable[[Json], Any]
    _lock: AsyncLock | None = None  # the lock that the operation releases


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a transaction. It is truthy if all conditions were true."""

    succeeded: bool
    revision: int
    results: list[Any]
    """The results of the executed operations, in order."""
    rate_limits: list[RateLimitResult] = field(default_factory=list)
    """The result of each rate limit in `when`, in order, whether or not the conditions were true."""

    def __bool__(self) -> bool:
        return self.succeeded
