"""Batches the concurrent calls on the event loop, and limits their requests."""

from __future__ import annotations

import asyncio
import math
import time
from collections import OrderedDict
from dataclasses import dataclass, field

from ._batch import BYTES_MAX, CALLS_MAX, Call, Outcome, outcomes_of, request_of
from ._errors import timed_out
from ._http import Http
from ._tasks import Slots, Tasks
from ._wire import Json

_REQUESTS_MAX = 32  # in flight, excluding waits, lease renewals and urgent calls
_BATCHES_MAX = 4  # batches in flight per namespace
_SPLIT_CALLS = 32  # without splitting, 64 tasks make a quarter fewer calls
_EXPIRY_SECONDS = 0.005  # calls that time out within this time do so together

# These calls never queue behind others, because a delay could lose a message, a lock or a partition.
_URGENT = frozenset("AckMessages NackMessages ExtendMessages ReportProgress ReleasePartitions".split())

_LaneKey = tuple[str, bool]  # the namespace, and whether the calls are urgent


@dataclass(slots=True)
class _Lane:
    """The calls for one namespace. A namespace without a leader must not hold up others."""

    waiting: OrderedDict[Call, None] = field(default_factory=OrderedDict)
    senders: int = 0


class Batcher:
    """Sends calls to one server, limiting the requests in flight. It never delays a call to fill a batch."""

    def __init__(self, http: Http, tasks: Tasks) -> None:
        self._http = http
        self._tasks = tasks
        # By urgency. At a connection limit, each kind gets one connection. With lease renewals and the streams of
        # waits and watches, the client then needs five.
        self._slots = {False: Slots(_REQUESTS_MAX), True: Slots(_REQUESTS_MAX)}
        self._scarce_slots = {False: Slots(1), True: Slots(1)}
        self._lanes: dict[_LaneKey, _Lane] = {}
        self._pending: dict[Call, tuple[asyncio.Future[Outcome], _Lane]] = {}
        # One timer enforces all deadlines. A timer per call would add a third to its cost.
        self._expiry: asyncio.TimerHandle | None = None
        self._expires_at = math.inf

    async def call(self, namespace: str, rpc: str, body: str, timeout: float, parent: str) -> Json:
        call = Call(rpc, body, parent, time.monotonic() + timeout)
        urgent = call.method in _URGENT
        # A receive joins the acks that are about to leave, which saves a busy consumer a request and a commit.
        along = call.method == "ReceiveMessages" and self._departing((namespace, True)) and not self._http.crowded
        if call.batchable or along:
            future, lane = self._add((namespace, urgent or along), call)
            try:
                outcome = await future
            finally:
                del self._pending[call]
                lane.waiting.pop(call, None)
                if not self._pending:
                    self._plan_expiry(math.inf)
            if isinstance(outcome, Exception):
                raise outcome
            if outcome is not None:
                return outcome
        slots = self._slots_for(urgent)
        if not await slots.take(call.deadline - time.monotonic()):
            raise timed_out(sent=False)
        try:
            return await self._send(call)
        finally:
            slots.give()

    def _slots_for(self, urgent: bool) -> Slots:
        return (self._scarce_slots if self._http.crowded else self._slots)[urgent]

    def _departing(self, key: _LaneKey) -> bool:
        return key in self._lanes and bool(self._lanes[key].waiting)

    def _add(self, key: _LaneKey, call: Call) -> tuple[asyncio.Future[Outcome], _Lane]:
        lane = self._lanes.get(key) or self._lanes.setdefault(key, _Lane())
        if not lane.waiting:
            self._add_sender(key, lane)
        lane.waiting[call] = None
        if call.deadline < self._expires_at:
            self._plan_expiry(call.deadline)
        pending = self._pending[call] = self._tasks.loop.create_future(), lane
        return pending

    def _complete(self, call: Call, outcome: Outcome) -> None:
        if (pending := self._pending.get(call)) is not None and not pending[0].done():
            pending[0].set_result(outcome)

    def _plan_expiry(self, at: float) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
        self._expires_at = at
        self._expiry = None if at == math.inf else self._tasks.loop.call_later(at - time.monotonic(), self._expire)

    def _expire(self) -> None:
        now, earliest = time.monotonic(), math.inf
        for call, (_, lane) in self._pending.items():
            if call.deadline <= now:
                self._complete(call, timed_out(sent=call not in lane.waiting))
                lane.waiting.pop(call, None)
            else:
                earliest = min(earliest, call.deadline)
        self._plan_expiry(max(earliest, now + _EXPIRY_SECONDS))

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
                        await self._send_batch(calls)
                finally:
                    slots.give()
        finally:
            lane.senders -= 1
            if not lane.senders:
                del self._lanes[key]

    async def _send_batch(self, calls: list[Call]) -> None:
        try:
            outcomes = outcomes_of(calls, await self._send(request_of(calls)))
        except Exception as error:
            outcomes = outcomes_of(calls, error)
        for call, outcome in zip(calls, outcomes):
            self._complete(call, outcome)

    async def _send(self, request: Call) -> Json:
        return await self._http.call(request.rpc, request.body, request.deadline - time.monotonic(), request.parent)


def _take(lane: _Lane) -> list[Call]:
    calls: list[Call] = []
    size, most = 0, CALLS_MAX
    if lane.senders == 1 and len(lane.waiting) >= _SPLIT_CALLS:
        most = min(most, len(lane.waiting) // 2)  # the server then works on one half while the client handles the other
    while lane.waiting and len(calls) < most and size < BYTES_MAX:
        calls.append(lane.waiting.popitem(last=False)[0])
        size += calls[-1].size
    return calls
