"""Combines calls into one request, and splits its response."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TypeAlias

from ._errors import FlotillaError, InvalidError, copy_of
from ._wire import Json, error_of_result, wrong_server

CALLS_MAX = 200
BYTES_MAX = 512 << 10  # a batch is full once it has reached this size

# The calls that have their own field in flotilla.v1.Operation, and the calls that use its `call` field.
_FIELDS = {"Get": "get", "Put": "put", "Delete": "delete", "Txn": "txn"}
_BATCHED = frozenset(_FIELDS).union(
    "Add AcquireLock AwaitLock ReleaseLock Campaign AwaitLeadership Resign SendMessages AwaitMessages AckMessages "
    "NackMessages SetHealth AwaitInstance GetWithTTL ExtendTTL CheckRateLimit GetRateLimit RefundRateLimit "
    "ResetRateLimit ExtendMessages GetJob".split()
)

Outcome: TypeAlias = Json | Exception | None
"""A call's response or error. None means that it must be sent again, outside a batch."""


class Call:
    """One attempt of a call."""

    __slots__ = ("rpc", "method", "body", "parent", "deadline", "batchable", "size")

    def __init__(self, rpc: str, body: str, parent: str, deadline: float) -> None:
        self.rpc = rpc
        self.method = rpc.partition("/")[2]
        self.body = body
        self.parent = parent  # the W3C traceparent, if any
        self.deadline = deadline
        self.batchable = self.method in _BATCHED and len(body) < BYTES_MAX // 4
        self.size = BYTES_MAX // 8 if self.method == "ReceiveMessages" else len(body)  # it can have a large response


def request_of(calls: Sequence[Call]) -> Call:
    """Return the request that carries the calls. It has the latest of their deadlines."""
    if len(calls) == 1:
        return calls[0]
    body = '{"operations":[' + ",".join(map(_operation, calls)) + "]}"
    return Call("KVService/Batch", body, "", max(call.deadline for call in calls))


def outcomes_of(calls: Sequence[Call], response: Json | Exception) -> Sequence[Outcome]:
    """Return the outcome of each call, given the outcome of their request."""
    if len(calls) == 1:
        return (response,)
    if isinstance(response, InvalidError):
        return [None] * len(calls)  # one malformed call must not fail the others
    if isinstance(response, Exception):
        return [copy_of(response) if isinstance(response, FlotillaError) else response for _ in calls]
    if len(results := response.get("results", ())) != len(calls):
        return outcomes_of(calls, wrong_server("the response does not match the request"))
    return list(map(_outcome, calls, results))


def _operation(call: Call) -> str:
    trace = f'"traceParent":{json.dumps(call.parent)},' if call.parent else ""
    if call.method in _FIELDS:
        return f'{{{trace}"{_FIELDS[call.method]}":{call.body}}}'
    # The body is never empty: it has the namespace.
    return f'{{{trace}"call":{{"@type":"type.googleapis.com/flotilla.v1.{call.method}Request",{call.body[1:]}}}'


def _outcome(call: Call, result: Json) -> Outcome:
    if "error" not in result:
        response: Json = result.get(_FIELDS.get(call.method, "call"), {})
        return response
    rejection = error_of_result(result["error"])
    return None if rejection.reason == "TOO_LARGE" else rejection  # the response may fit outside a batch
