"""Runs transactions, and updates the locks that they release."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from typing import TypeVar

from ._calls import Caller
from ._direct import to_loop
from ._errors import invalid
from ._lock import LEAVE_SECONDS, AsyncLock
from ._rate_limit import rate_limit_result
from ._tracing import traced_messages
from ._txn_types import Condition, Operation, Result
from ._wire import Fence, Json, int_of

T = TypeVar("T")


async def transact(
    caller: Caller,
    when: Iterable[Condition],
    then: Iterable[Operation],
    otherwise: Iterable[Operation],
    fence: Fence | None,
    request_id: str | None,
) -> Result:
    conditions = _all_of(Condition, when)
    success, failure = _all_of(Operation, then), _all_of(Operation, otherwise)
    request = {
        "compare": [condition._compare for condition in conditions],
        "success": [_encode(caller, operation) for operation in success],
        "failure": [_encode(caller, operation) for operation in failure],
        "fence": fence,
    }
    takes_tokens = any("rateLimit" in condition._compare for condition in conditions)
    if any(operation._lock is not None for operation in success + failure):
        await to_loop()
    with contextlib.ExitStack() as in_flight:
        for lock in _locks(caller, success + failure):
            in_flight.enter_context(lock._in_transaction())
        if not takes_tokens and all(operation._kind in ("get", "range") for operation in success + failure):
            response = await caller.read("KVService/Txn", request)
        else:
            response = await caller.write("KVService/Txn", request, request_id)
        succeeded = "succeeded" in response
        ran = success if succeeded else failure
        revoking = [task for lock in _locks(caller, ran) if (task := lock._released_by_transaction())]
    results = [operation._result(raw[operation._kind]) for operation, raw in zip(ran, response.get("responses", ()))]
    if revoking:
        await asyncio.wait(revoking, timeout=LEAVE_SECONDS)
    rate_limits = [rate_limit_result(result) for result in response.get("rateLimits", ())]
    return Result(succeeded, int_of(response, "revision"), results, rate_limits)


def _encode(caller: Caller, operation: Operation) -> Json:
    request = operation._request
    if operation._kind == "sendMessages":
        request = {**request, "messages": traced_messages(caller.tracing, request["messages"])}
    return {operation._kind: request}


def _locks(caller: Caller, operations: list[Operation]) -> list[AsyncLock]:
    """Return the locks that the operations release. A lock on another event loop is left to report a loss."""
    locks = [operation._lock for operation in operations if operation._lock is not None]
    for lock in locks:
        if (namespace := lock._caller.namespace) != caller.namespace:
            raise invalid("txn", f"runs in namespace {caller.namespace!r}, but releases a lock in {namespace!r}")
    return [lock for lock in locks if lock._tasks.loop is asyncio.get_running_loop() and not lock._tasks.forked]


def _all_of(kind: type[T], given: Iterable[T]) -> list[T]:
    members = list(given)
    for member in members:
        if not isinstance(member, kind):
            raise TypeError(f"expected a flotilla.txn.{kind.__name__}, not {type(member).__name__}")
    return members
