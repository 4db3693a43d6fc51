"""Batches concurrent calls into one request."""

from __future__ import annotations

import asyncio
import json
import time
from collections import OrderedDict
from dataclasses import dataclass, field

from ._errors import FlotillaError, InvalidError, copy_of, timed_out
from ._http import Http
from ._tasks import Slots, Tasks, first, ignore_exception
from ._wire import Json, error_of_result, wrong_server

_CALLS_MAX = 32  # requests in flight, excluding waits, lease renewals and urgent calls
_BATCHES_MAX = 4  # batches in flight per namespace
_BATCH_CALLS_MAX = 200
_BATCH_BYTES_MAX = 512 << 10

# The calls that have their own field in flotilla.v1.Operation, and the calls that use its `call` field.
_FIELDS = {"Get": "get", "Put": "put", "Delete": "delete", "Txn": "txn"}
_OTHERS = frozenset(
    "Add AcquireLock AwaitLock ReleaseLock Campaign AwaitLeadership Resign SendMessages AwaitMessages AckMessages "
    "NackMessages SetHealth AwaitInstance GetWithTTL ExtendTTL CheckRateLimit GetRateLimit RefundRateLimit "
    "ResetRateLimit ExtendMessages GetJob".split()
)
# These calls never queue behind others, because a delay could lose a message, a lock or a partition.
_URGENT = frozenset("AckMessages NackMessages ExtendMessages ReportProgress ReleasePartitions".split())


@dataclass(eq=False, slots=True)
class _Call:
    rpc: str
    method: str
    body: str
    parent: str  # the W3C traceparent, if any
    deadline: float
    response: asyncio.Future[Json | None]  # None means that the call must be sent unbatched
    sent: bool = False


_LaneKey = tuple[str, bool]  # the namespace, and whether the calls are urgent


@dataclass(slots=True)
class _Lane:
    """The calls for one namespace. A namespace without a leader must not hold up others."""

    waiting: OrderedDict[_Call, None] = field(default_factory=OrderedDict)
    senders: int = 0


class Batcher:
    """Sends calls to one server, limiting the requests in flight. It never delays a call to fill a batch."""

    def __init__(self, http: Http, tasks: Tasks) -> None:
        self._http = http
        self._tasks = tasks
        # By urgency. At a connection limit, each kind gets one connection. With lease renewals and the streams of
        # waits and watches, the client then needs five.
        self._slots = {False: Slots(_CALLS_MAX), True: Slots(_CALLS_MAX)}
        self._scarce_slots = {False: Slots(1), True: Slots(1)}
        self._lanes: dict[_LaneKey, _Lane] = {}

    async def call(self, namespace: str, rpc: str, body: str, timeout: float, parent: str) -> Json:
        deadline = time.monotonic() + timeout
        method = rpc.partition("/")[2]
        urgent = method in _URGENT
        if (method in _FIELDS or method in _OTHERS) and len(body) < _BATCH_BYTES_MAX // 4:
            call = _Call(rpc, method, body, parent, deadline, asyncio.Future())
            response = await self._batched((namespace, urgent), call, timeout)
            if response is not None:
                return response
        slots = self._slots_for(urgent)
        if not await slots.take(deadline - time.monotonic()):
            raise timed_out(sent=False)
        try:
            return await self._http.call(rpc, body, deadline - time.monotonic(), parent)
        finally:
            slots.give()

    def _slots_for(self, urgent: bool) -> Slots:
        return (self._scarce_slots if self._http.crowded else self._slots)[urgent]

    async def _batched(self, key: _LaneKey, call: _Call, timeout: float) -> Json | None:
        lane = self._lanes.setdefault(key, _Lane())
        if not lane.waiting:
            self._add_sender(key, lane)
        lane.waiting[call] = None
        call.response.add_done_callback(ignore_exception)
        try:
            await first(call.response, timeout=timeout)
        finally:
            lane.waiting.pop(call, None)
        if call.response.done():
            return call.response.result()
        raise timed_out(sent=call.sent)

    def _add_sender(self, key: _LaneKey, lane: _Lane) -> None:
        if lane.senders < _BATCHES_MAX:
            lane.senders += 1
            self._tasks.spawn(self._send_all(key, lane))

    async def _send_all(self, key: _LaneKey, lane: _Lane) -> None:
        try:
            while lane.waiting:
                slots = self._slots_for(key[1])
                if not await slots.take(1):
                    continue
                try:
                    calls = _take(lane)
                    if lane.waiting:
                        self._add_sender(key, lane)
                    if calls:
                        await self._send(calls)
                finally:
                    slots.give()
        finally:
            lane.senders -= 1
            if not lane.senders:
                del self._lanes[key]

    async def _send(self, calls: list[_Call]) -> None:
        for call in calls:
            call.sent = True
        timeout = max(call.deadline for call in calls) - time.monotonic()
        try:
            if len(calls) == 1:
                [call] = calls
                call.response.set_result(await self._http.call(call.rpc, call.body, timeout, call.parent))
                return
            body = '{"operations":[' + ",".join(map(_operation, calls)) + "]}"
            results = (await self._http.call("KVService/Batch", body, timeout)).get("results", ())
            if len(results) != len(calls):
                raise wrong_server("the response does not match the request")
        except Exception as error:
            for call in calls:
                if len(calls) > 1 and isinstance(error, InvalidError):
                    call.response.set_result(None)  # one malformed call must not fail the others
                else:
                    call.response.set_exception(copy_of(error) if isinstance(error, FlotillaError) else error)
            return
        for call, result in zip(calls, results):
            if "error" not in result:
                call.response.set_result(result.get(_FIELDS.get(call.method, "call"), {}))
            elif (rejection := error_of_result(result["error"])).reason == "TOO_LARGE":
                call.response.set_result(None)  # the response may fit outside a batch
            else:
                call.response.set_exception(rejection)


def _take(lane: _Lane) -> list[_Call]:
    calls: list[_Call] = []
    size = 0
    while lane.waiting and len(calls) < _BATCH_CALLS_MAX and size < _BATCH_BYTES_MAX:
        calls.append(lane.waiting.popitem(last=False)[0])
        size += len(calls[-1].body)
    return calls


def _operation(call: _Call) -> str:
    trace = f'"traceParent":{json.dumps(call.parent)},' if call.parent else ""
    if call.method in _FIELDS:
        return f'{{{trace}"{_FIELDS[call.method]}":{call.body}}}'
    # The body is never empty: it has the namespace.
    return f'{{{trace}"call":{{"@type":"type.googleapis.com/flotilla.v1.{call.method}Request",{call.body[1:]}}}'
