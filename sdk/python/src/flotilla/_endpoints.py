"""Selects the server for each request.

A client starts at the first server, which is the only one known to be nearby. It then moves to a random server of that
region, so that the servers share the connections of all clients.

A client cannot tell a broken server from a slow cluster. So a slow request keeps running, and is also sent to the other
servers, one by one. The server that responds first then serves the namespace. In a partial partition, that differs
between namespaces.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from ._errors import FlotillaError, UnavailableError
from ._http import too_many_connections
from ._tasks import fire, first, ignore_exception, signal
from ._wire import Json

_HEDGE_SECONDS = 2  # longer than a write takes with 400 ms syncs
_HEDGE_SECONDS_MIN = 0.25  # a short timeout reduces the delay, but no further than this
_HEDGE_AGAIN_SECONDS = 0.5  # further requests follow sooner, because a lost region takes several servers with it
_ROUTES_MAX = 1024
_RETURN_SECONDS = 30  # how long after its failure a nearby server is preferred to those in other regions again
# The reasons that cause a failover to the next server.
_SERVER_FAULTS = frozenset(
    "UNREACHABLE TIMEOUT SHUTTING_DOWN NOT_LEADER WRONG_SERVER OUTCOME_UNKNOWN DEADLINE_EXCEEDED".split()
)


@dataclass(slots=True)
class Routed:
    """A call that can be sent to any server."""

    namespace: str
    rpc: str
    send: Callable[[int, float], Awaitable[Json]]  # takes the server and the timeout
    changes: bool
    repeatable: bool  # it can arrive twice, in any order with later writes
    waits: float = 0  # how long the server may hold a long poll


class Endpoints:
    """The routing state of a client. `afford` charges a hedged request to the retry budget."""

    def __init__(self, count: int, afford: Callable[[], bool]) -> None:
        self.overtaken = [signal() for _ in range(count)]  # fires when another server responds in its place
        self._count = count
        self._afford = afford
        self._current = 0  # for namespaces without a route
        self._routes: dict[str, int] = {}
        self._order = list(range(count))  # for failover
        self._nearby: list[int] = []  # the servers that are known to be in the client's region
        self._failed_at: dict[int, float] = {}

    def serving(self, namespace: str) -> int:
        return self._routes.get(namespace, self._current)

    def failed(self, namespace: str, server: int, error: FlotillaError) -> None:
        """Fail over from a faulty or full server. If several calls fail together, only the first causes a switch."""
        if error.reason not in _SERVER_FAULTS and not too_many_connections(error):
            return
        now = self._failed_at[server] = time.monotonic()
        if self._routes.get(namespace) == server:
            del self._routes[namespace]
        if self._current == server:
            recovered = (to for to in self._nearby if now - self._failed_at.get(to, -math.inf) > _RETURN_SECONDS)
            self._current = next(recovered, self._after(server, 1))

    async def spread(self, region_of: Callable[[int], Awaitable[str | None]]) -> list[int] | None:
        """Move to a random server in the region of the current one, and return the servers that are now unused.

        Return None if the server reports no region. It is then cut off, or older than 0.6.0.
        """
        own = self._current
        region = await region_of(own)
        if region is None:  # the other servers may be far away
            return None
        nearby: list[int] = []
        for server in random.sample(self._order, self._count):
            if server == own or (nearby and not region):  # without regions, one working server is enough
                nearby.append(server)
            elif server not in self._failed_at:  # it may still respond while it is cut off
                with contextlib.suppress(FlotillaError):
                    if await region_of(server) == region:
                        nearby.append(server)
        self._nearby, self._order = nearby, list(dict.fromkeys(nearby + self._order))
        if self._current == own != nearby[0] and own not in self._routes.values():
            self._current = nearby[0]
            self._overtake(own)
        return [server for server in self._order if server not in (self._current, *self._routes.values())]

    async def attempt(self, call: Routed, timeout: float, server: int | None = None) -> Json:
        """Make one attempt of a call, with at most one request in flight per server. It starts at `server`, if set."""
        if server is None:
            server = self.serving(call.namespace)
        if self._count == 1 or not call.repeatable:
            return await self._send(call, server, timeout)
        requests: list[tuple[int, asyncio.Task[Json]]] = []  # oldest first
        try:
            await self._hedge(call, server, timeout, requests)
            return await self._outcome(call, requests)
        finally:
            for _, task in requests:
                task.cancel()

    async def _send(self, call: Routed, server: int, timeout: float) -> Json:
        try:
            return await call.send(server, timeout)
        except FlotillaError as error:
            self.failed(call.namespace, server, error)
            raise

    async def _hedge(
        self, call: Routed, server: int, timeout: float, requests: list[tuple[int, asyncio.Task[Json]]]
    ) -> None:
        """Add requests until a server has responded, or all requests have failed."""
        now = asyncio.get_running_loop().time
        after = max(_HEDGE_SECONDS_MIN, min(_HEDGE_SECONDS, timeout / 4))
        deadline, due = now() + timeout, now() + call.waits + after
        overtaken = [self.overtaken[server]] if call.waits else []

        def start(to: int) -> None:
            task = asyncio.create_task(self._send(call, to, deadline - now()))
            task.add_done_callback(ignore_exception)
            requests.append((to, task))

        start(server)
        while running := {to: task for to, task in requests if not task.done()}:
            if any(_responded(task) for _, task in requests):
                return
            if now() >= due or any(event.done() for event in overtaken):
                due, overtaken, serving = now() + min(after, _HEDGE_AGAIN_SECONDS), [], self.serving(call.namespace)
                order = [serving, *(self._after(requests[-1][0], step) for step in range(1, self._count + 1))]
                free = [to for to in order if to not in running]
                if free and now() < deadline and (free[0] == serving or self._afford()):
                    start(free[0])
            else:
                await first(*running.values(), *overtaken, timeout=due - now())

    async def _outcome(self, call: Routed, requests: list[tuple[int, asyncio.Task[Json]]]) -> Json:
        """Return the outcome of an attempt.

        The server stores a request ID only if the write is applied. After a rejection, a request that was sent later
        can therefore still succeed, so this waits for it. A request that was sent earlier counts as timed out.
        """
        tasks = [task for _, task in requests]
        at = next((at for at, task in enumerate(tasks) if _responded(task)), -1)
        if at > 0:
            self._detour(call.namespace, requests[0][0], requests[at][0])
        while call.changes:
            for task in tasks:
                if _applied(call, task):
                    return task.result()
            if all(task.done() for task in tasks[at:]):
                break
            await first(*(task for task in tasks if not task.done()))
        if isinstance(error := tasks[at].exception(), FlotillaError):
            error.outcome_unknown = any(
                not task.done() or getattr(task.exception(), "outcome_unknown", False) for task in tasks
            )
        return tasks[at].result()

    def _detour(self, namespace: str, slow: int, to: int) -> None:
        if len(self._routes) == _ROUTES_MAX:
            self._routes.clear()
        self._routes[namespace] = to
        if self._current == slow:
            self._current = to
        self._failed_at[slow] = time.monotonic()
        self._overtake(slow)

    def _overtake(self, server: int) -> None:
        fire(self.overtaken[server])
        self.overtaken[server] = signal()

    def _after(self, server: int, steps: int) -> int:
        return self._order[(self._order.index(server) + steps) % self._count]


def _responded(task: asyncio.Task[Json]) -> bool:
    """Whether a request has succeeded, or was rejected for a reason that is not temporary."""
    if not task.done() or isinstance(error := task.exception(), UnavailableError):
        return False
    if not isinstance(error, FlotillaError):
        return True
    return error.reason not in _SERVER_FAULTS and error.retry_after is None and not error.outcome_unknown


def _applied(call: Routed, task: asyncio.Task[Json]) -> bool:
    """Whether the server has stored the request ID. It does not for a receive from an empty queue."""
    if not task.done() or task.exception() is not None:
        return False
    return call.rpc != "QueueService/ReceiveMessages" or bool(task.result().get("messages"))
