"""Deadlines, request IDs, retries, waits and the client's connection state."""

from __future__ import annotations

import asyncio
import functools
import itertools
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, TypeVar

from ._batcher import Batcher
from ._compression import decompressed
from ._denials import Denials
from ._direct import Direct, DirectCall, this_thread, to_loop
from ._endpoints import Endpoints, Routed
from ._errors import FlotillaError, InvalidError, UnavailableError, closed
from ._http import Http, Settings
from ._request_ids import RequestIds
from ._streams import Followed, NoStream, Restart, Waits, Watches
from ._tasks import Interrupted, Signal, Tasks, backoff, exponential, fire, log, until
from ._tracing import Tracing, trace_parent
from ._wire import Json, encode, to_duration

T = TypeVar("T")

REQUEST_ID_SECONDS = 9 * 60  # the server remembers a request id for ten minutes
_ATTEMPT_SECONDS_MIN = 0.05
_ATTEMPT_SECONDS = 10  # for the first attempt. Each retry gets that much longer.
_POLL_SECONDS = 15
_POLLS_MAX = 32
_READS_PER_SECOND = 50  # for all waits that have neither the stream nor a long poll
_KNOWN_OUTAGE_SECONDS = 1
_FIX_SECONDS = 5 * 60
_QUOTA_LOG_SECONDS = 60
_SPREAD_AFTER_SECONDS = 1  # a short-lived client has exited before it would move to a random server
_SPREAD_AGAIN_SECONDS = 30  # the pause before a server that has reported no region is asked again
_REGION_SECONDS = 2
_QUIET_SECONDS = 1  # shorter outages, such as restarts and leader changes, are not reported
# The budget allows one retry per ten calls, plus ten per second. Further retries are delayed.
_BUDGET_MAX, _BUDGET_PER_SECOND, _RETRY_COST, _SPREAD_SECONDS = 20_000, 100, 10, 4

_REJECTIONS = frozenset({"INTERNAL", "TENANT_SUSPENDED", "QUOTA_EXCEEDED", "DISK_FULL"})
_MISCONFIGURATIONS = frozenset(
    "UNAUTHENTICATED PERMISSION_DENIED ADDRESS_NOT_ALLOWED TENANT_NOT_FOUND NAMESPACE_NOT_FOUND WRONG_SERVER".split()
)
_DISCONNECTED = frozenset(
    "UNREACHABLE TIMEOUT SHUTTING_DOWN TENANT_SUSPENDED TENANT_NOT_FOUND UNAUTHENTICATED WRONG_SERVER "
    "ADDRESS_NOT_ALLOWED".split()
)


@dataclass(frozen=True, slots=True)
class State:
    """The connection state of a client, suitable for a readiness probe."""

    error: FlotillaError | None = None
    """The cause, if the client has been disconnected for at least a second."""
    interrupted_at: datetime | None = None

    @property
    def connected(self) -> bool:
        return self.error is None


class Link:
    """A client's connections and tasks on one event loop in one process."""

    def __init__(self, settings: Settings) -> None:
        self.tasks = Tasks()
        self.endpoints = Endpoints(len(settings.urls), lambda: not self.retry_penalty())
        self.servers = [Http(settings, self.tasks, url) for url in settings.urls]
        self.batchers = [Batcher(http, self.tasks) for http in self.servers]
        self.directs = [Direct(http, self.tasks) for http in self.servers]
        self.denials = Denials()
        self.last_quota_wait: tuple[float, FlotillaError] | None = None  # its time and error
        overtaken = [functools.partial(self.endpoints.overtaken.__getitem__, at) for at in range(len(self.servers))]
        self.waits = [Waits(http, self.tasks, end, self.attempted) for http, end in zip(self.servers, overtaken)]
        self.watches = [Watches(http, self.tasks, end, self.attempted) for http, end in zip(self.servers, overtaken)]
        self.open_watches = 0
        self.polls = 0  # long polls in flight
        self.readers = 0  # waits that sleep between two reads
        self.withdrawals: set[Callable[[], Awaitable[None]]] = set()  # one for each claim that is not held yet
        self.withdrawing = False
        self.renewals: dict[str, list[Any]] = {}  # the leases that are due, by namespace
        self.problems: dict[object, tuple[float, FlotillaError]] = {}  # the start time and latest error
        self.request_id = RequestIds()
        self._budget: float = _BUDGET_MAX
        self._budget_at = time.monotonic()
        self._probing = False
        self._spread_due = len(settings.urls) > 1 and not settings.serverless and not settings.keep_url_order
        self._next_quota_log = time.monotonic()
        self._serverless = settings.serverless

    def waiting(self, error: FlotillaError) -> None:
        """Log a wait on a quota, which would otherwise look like a slow server. Call it before each retry."""
        if error.reason != "QUOTA_EXCEEDED":
            return
        self.last_quota_wait = time.monotonic(), error
        if time.monotonic() >= self._next_quota_log:
            self._next_quota_log = time.monotonic() + _QUOTA_LOG_SECONDS
            log.warning("waiting on a quota: %s", error)

    @property
    def throttled(self) -> bool:
        """Whether a rate limit has rejected a call within the last second."""
        if self.last_quota_wait is None:
            return False
        at, error = self.last_quota_wait
        return time.monotonic() - at < 1 and error.metadata.get("limit", "").endswith("_per_second")

    @property
    def calm(self) -> bool:
        """Whether callers' threads may send: a success then leaves nothing to do on the event loop."""
        return not self._spread_due and not self._serverless and self not in self.problems

    def count_success(self) -> None:
        self._budget += 1

    def record_problem(self, what: object, error: FlotillaError) -> None:
        self.problems[what] = (self.problems.get(what, (time.monotonic(),))[0], error)

    def attempted(self, error: FlotillaError | None = None) -> None:
        if error is None:
            self.count_success()
            if self._spread_due:
                self._spread_due = False
                self.tasks.spawn(self._spread())
        if error is None or error.reason not in _DISCONNECTED:
            self.problems.pop(self, None)
            return
        self.record_problem(self, error)
        for stream in (*self.waits, *self.watches):
            stream.forget_failures()
        if not self._probing and not self._serverless:
            self._probing = True
            self.tasks.spawn(self._probe())

    def retry_penalty(self) -> float:
        """Charge a retry to the budget, and return the extra delay if the budget is exhausted."""
        now = time.monotonic()
        self._budget = min(self._budget + (now - self._budget_at) * _BUDGET_PER_SECOND, _BUDGET_MAX)
        self._budget_at = now
        if self._budget < _RETRY_COST:
            return random.uniform(0.5, 1) * _SPREAD_SECONDS
        self._budget -= _RETRY_COST
        return 0

    async def withdraw(self) -> None:
        """Leave all wait queues. A claim that stayed would be granted, and block its lock until it expires."""
        self.withdrawing = True
        await asyncio.gather(*(withdraw() for withdraw in self.withdrawals))

    async def close(self) -> None:
        fire(self.tasks.closing)
        for http in self.servers:
            http.close()
        await self.tasks.join(5)

    async def _spread(self) -> None:
        async def region_of(server: int) -> str | None:
            response = await self.servers[server].call("KVService/Batch", "{}", _REGION_SECONDS)
            return response["location"].get("region", "") if "location" in response else None

        try:
            await self.tasks.sleep(_SPREAD_AFTER_SECONDS)
            while (unused := await self.endpoints.spread(region_of)) is None:
                await self.tasks.sleep(_SPREAD_AGAIN_SECONDS)
            for server in unused:
                self.servers[server].close_idle()  # they count toward connections_max
        except FlotillaError as error:
            self._spread_due = isinstance(error, UnavailableError)

    async def _probe(self) -> None:
        """Detect when the server recovers, even if the application makes no more calls."""
        rpc, probes = "KVService/Batch", 0
        probe = Routed("", rpc, lambda to, limit: self.servers[to].call(rpc, "{}", limit), False, False)
        # Probe just before the problem would be reported, so that the backoff does not prolong a short outage.
        before_report = time.monotonic() + _QUIET_SECONDS * random.uniform(0.8, 0.9)
        while self in self.problems and not self.tasks.closing.done():
            delay, left = exponential(0.25, 5, probes) * random.uniform(0.5, 1), before_report - time.monotonic()
            try:
                await self.tasks.sleep(min(delay, left) if left > 0 else delay)
                await self.endpoints.attempt(probe, 5)
                self.attempted()
            except FlotillaError as error:
                self.attempted(error)
            probes += 1
        self._probing = False


# The links of the parent process. Finalizing them in a child would shut down sockets that the parent still uses.
_inherited: list[Link] = []


class Shared:
    """The state shared by all views of a client. It is reset after a fork, or when its event loop closes."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._link: Link | None = None
        self._closed = False

    @property
    def link(self) -> Link:
        if self._closed:
            raise closed()
        if self._link is None or not this_thread.is_caller:
            self._link = self._own_link() or Link(self.settings)
        return self._link

    @property
    def linked(self) -> bool:
        """Whether this process has a link, which callers' threads can use but not create."""
        return self._link is not None and not self._link.tasks.forked

    @property
    def state(self) -> State:
        if self._closed:
            return State(closed())
        link = self._link
        if link is None or link.tasks.forked or not (problems := link.problems.copy()):
            return State()
        since, error = min(problems.values(), key=lambda problem: problem[0])
        age = time.monotonic() - since
        return State(error, datetime.now(timezone.utc) - timedelta(seconds=age)) if age >= _QUIET_SECONDS else State()

    async def close(self) -> None:
        link = self._own_link()
        if link is None:
            self._closed = True
            return
        try:
            await link.withdraw()
        finally:
            self._closed = True
            await link.close()

    def _own_link(self) -> Link | None:
        link = self._link
        if link is None or link.tasks.loop is asyncio.get_running_loop():
            return link
        if link.tasks.forked:
            _inherited.append(link)
        elif not link.tasks.loop.is_closed():
            raise RuntimeError("the client is in use on another event loop: create a separate client for each loop")
        self._link = None
        return None


class RetryLoop:
    """The retry state of a long-running operation, such as a watch or a consumer.

    Outages and temporary rejections never stop it. A misconfiguration, such as an invalid credential, stops it after
    five minutes, or immediately if it has never worked.
    """

    def __init__(self, link: Link, *, worked: bool = False) -> None:
        self.rejected = False
        self._link = link
        self._worked = worked
        self._failures = 0
        self._misconfigured_at: float | None = None

    def succeeded(self) -> None:
        self.started()
        self._failures = 0

    def started(self) -> None:
        """Record that a stream has started. Keep the backoff, because the stream may fail again immediately."""
        self.rejected, self._worked, self._misconfigured_at = False, True, None
        self.stop()

    def stop(self) -> None:
        self._link.problems.pop(self, None)

    async def back_off(self, error: FlotillaError) -> None:
        """Wait before the next attempt, or raise the error if it is permanent."""
        outage = isinstance(error, UnavailableError)
        if error.reason in _MISCONFIGURATIONS:
            self._misconfigured_at = self._misconfigured_at or time.monotonic()
            if not self._worked or time.monotonic() - self._misconfigured_at >= _FIX_SECONDS:
                raise error
        elif outage or error.reason in _REJECTIONS:
            self._misconfigured_at = None
        else:
            raise error
        if not outage or error.reason == "NOT_LEADER":  # the server responds, so the link does not report it
            self.rejected = True
            self._link.record_problem(self, error)
        self._failures += 1
        self._link.waiting(error)
        log.debug("retrying after error: %s", error)
        await self._link.tasks.sleep((error.retry_after or 0) + backoff(self._failures, 1 if outage else 10))

    async def retry(self, attempt: Callable[[], Awaitable[T]]) -> T:
        try:
            while True:
                try:
                    result = await attempt()
                except FlotillaError as error:
                    await self.back_off(error)
                else:
                    self.succeeded()
                    return result
        finally:
            self.stop()


class _Sender:
    """Sends the requests of one call. With `queued`, they share connections and batches with other calls."""

    __slots__ = ("begun_at", "_link", "_namespace", "_rpc", "_body", "_full_body", "_parent", "_queued", "_begun")

    def __init__(
        self, link: Link, namespace: str, rpc: str, request: Json, parent: str, queued: bool, optional: Json | None
    ) -> None:
        self.begun_at: int | None = None
        """The server of a request from the caller's thread, which the next attempt must continue."""
        self._begun: DirectCall | None = None
        self._link = link
        self._namespace = namespace
        self._rpc = rpc
        self._body = encode(request)
        self._full_body = encode({**request, **optional}) if optional else ""
        self._parent = parent
        self._queued = queued

    def send_directly(self, limit: float) -> Json | None:
        """Begin the first attempt on the caller's thread, and return its response if it succeeds quickly."""
        link = self._link
        if self._queued and not self._full_body and link.calm:
            server = link.endpoints.serving(self._namespace)
            if direct := link.directs[server].send(self._namespace, self._rpc, self._body, self._parent, limit):
                if isinstance(direct.outcome, dict):
                    link.count_success()
                    return direct.outcome
                self.begun_at, self._begun = server, direct
        return None

    def send(self, server: int, limit: float) -> Awaitable[Json]:
        if (begun := self._begun) is not None:
            self.begun_at = self._begun = None
            return self._continue(server, limit, begun)
        if self._full_body and not self._link.servers[server].outdated:
            return self._send_optional(server, limit)
        return self._send_body(server, limit, self._body)

    async def _continue(self, server: int, limit: float, begun: DirectCall) -> Json:
        if (response := await self._link.directs[server].outcome(begun, limit)) is not None:
            return response
        return await self._send_body(server, begun.deadline - time.monotonic(), self._body)

    async def _send_optional(self, server: int, limit: float) -> Json:
        try:
            return decompressed(await self._send_body(server, limit, self._full_body))
        except FlotillaError as error:
            if error.reason != "UNIMPLEMENTED":
                raise
            self._link.servers[server].set_outdated(True)
        return await self._send_body(server, limit, self._body)

    def _send_body(self, server: int, limit: float, body: str) -> Awaitable[Json]:
        if self._queued:
            return self._link.batchers[server].call(self._namespace, self._rpc, body, limit, self._parent)
        return self._link.servers[server].call(self._rpc, body, limit, self._parent)


@dataclass(frozen=True, slots=True)
class Caller:
    """Makes calls with a fixed namespace and timeout."""

    shared: Shared
    namespace: str
    timeout: float

    @property
    def link(self) -> Link:
        return self.shared.link

    @property
    def tracing(self) -> Tracing:
        return self.shared.settings.tracing

    def within(self, timeout: float) -> Caller:
        return Caller(self.shared, self.namespace, timeout)

    def after_waiting(self) -> Caller:
        """Return a caller for the final check after a wait, which distinguishes an outage from a timeout."""
        return self.within(min(self.timeout, _KNOWN_OUTAGE_SECONDS)) if self.link in self.link.problems else self

    async def read(self, rpc: str, request: Json, optional: Json | None = None) -> Json:
        return await self.call(rpc, {"namespace": self.namespace, **request}, changes=False, optional=optional)

    async def write(self, rpc: str, request: Json, request_id: str | None = None) -> Json:
        """Send a write with a request ID, which makes retries idempotent."""
        request = {"namespace": self.namespace, "requestId": request_id or self.link.request_id(), **request}
        return await self.call(rpc, request, changes=True)

    async def pages(self, rpc: str, field: str, prefix: str, key: str = "name") -> AsyncIterator[Json]:
        """Yield the items of a paginated list that is sorted by name."""
        after = None
        while True:
            page = await self.read(rpc, {"prefix": prefix, "after": after})
            for member in page.get(field, ()):
                after = member.get("schedule", member)[key]
                yield member
            if not page.get("more"):
                return

    async def wait_for(
        self,
        rpc: str,
        request: Json,
        done: Callable[[Json], object],
        retries: RetryLoop,
        *,
        idle: float | None = None,
        optional: Json | None = None,
        followed: Followed | None = None,
    ) -> Json:
        """Wait, across outages, until `done` accepts the response.

        Waits share one stream. Without it, they fall back to long polls. Each long poll uses a connection, so their
        number is limited, and the other waits repeat a read. `idle` marks a low-priority wait, which uses at most half
        of the long polls and otherwise reads every `idle` seconds. With `followed`, the stream's wait may stay open,
        and the next call returns its next response. For `optional`, see `call`.
        """
        link = self.link
        request = {"namespace": self.namespace, **request}

        async def ask() -> Json:
            while not retries.rejected:
                server = link.endpoints.serving(self.namespace)
                try:
                    response = await self._wait_on_stream(server, rpc, request, retries, optional, followed)
                except Restart:
                    continue
                except NoStream:
                    response = await self._long_poll(server, rpc, request, idle is not None, optional)
                if response is not None:
                    return response
                break
            return await self.call(rpc, request, changes=False, optional=optional)

        while True:
            asked = time.monotonic()
            response = await retries.retry(ask)
            if done(response):
                return response
            await self._pause_between_reads(asked, idle or 0.5)

    async def park(self, receive: Json, interrupt: Signal) -> Json | None:
        """Let the server run a receive in the commit of the next send. See `Waits.park`."""
        waits = self.link.waits[self.link.endpoints.serving(self.namespace)]
        return await waits.park({"namespace": self.namespace, **receive}, trace_parent(self.tracing), interrupt)

    async def _wait_on_stream(
        self, server: int, rpc: str, request: Json, retries: RetryLoop, optional: Json | None, followed: Followed | None
    ) -> Json | None:
        link, asked = self.link, time.monotonic()
        try:
            response = await link.waits[server].wait(rpc, request, trace_parent(self.tracing), optional, followed)
        except InvalidError:
            return None  # an ordinary read explains the problem
        except FlotillaError as error:
            link.endpoints.failed(self.namespace, server, error)
            link.attempted(error)
            raise
        finally:
            if time.monotonic() - asked > _POLL_SECONDS:  # the server had accepted the wait
                retries.succeeded()
        try:
            return response and decompressed(response)
        except FlotillaError:
            if followed is not None:
                followed.close()  # its later responses build on this one
            raise

    async def _long_poll(self, server: int, rpc: str, request: Json, idle: bool, optional: Json | None) -> Json | None:
        """Return None if there is no connection to spare."""
        link = self.link
        most = _POLLS_MAX if link.waits[server].blocked and not link.servers[server].crowded else 1
        if link.polls >= (most // 2 if idle else most):
            return None
        link.polls += 1
        try:
            poll = {**request, "wait": to_duration(_POLL_SECONDS, "wait")}
            patient = self.within(_POLL_SECONDS + 5)
            polling = patient.call(rpc, poll, changes=False, waits=_POLL_SECONDS, optional=optional)
            return await until(polling, link.servers[server].rejected)
        except Interrupted:  # another call needs the connection
            return None
        finally:
            link.polls -= 1

    async def _pause_between_reads(self, asked: float, least: float) -> None:
        """Sleep for longer the more waits repeat reads, but only while the stream is not available."""
        link = self.link
        link.readers += 1
        try:
            while (left := asked + min(max(least, link.readers / _READS_PER_SECOND), 60) - time.monotonic()) > 0:
                await asyncio.sleep(min(left, 0.5))
                link.tasks.check()
                if link.waits[link.endpoints.serving(self.namespace)].available():
                    return
        finally:
            link.readers -= 1

    async def call(
        self, rpc: str, request: Json, *, changes: bool, waits: float | None = None, optional: Json | None = None
    ) -> Json:
        """Retry a call until it succeeds, fails permanently or times out.

        With `waits`, each attempt can take that many extra seconds, and does not queue behind other calls.
        `optional` has further fields of the request, which are omitted for a server that is too old to know them.
        """
        link = self.link
        sender = _Sender(link, self.namespace, rpc, request, trace_parent(self.tracing), waits is None, optional)
        deadline = time.monotonic() + self.timeout
        if this_thread.is_caller:
            if (response := sender.send_directly(min(self.timeout, _ATTEMPT_SECONDS))) is not None:
                return response
            await to_loop()
        servers, unknown, wrong_servers = len(link.servers), False, 0
        call = Routed(self.namespace, rpc, sender.send, changes, not changes or "requestId" in request, waits or 0)
        for attempt in itertools.count(1):
            asked = time.monotonic()
            # An unresponsive connection or server must not consume the whole timeout.
            limit = min(max(deadline - asked, 0.001), (waits or 0) + attempt * _ATTEMPT_SECONDS)
            try:
                response = await link.endpoints.attempt(call, limit, sender.begun_at)
                link.attempted()
                return response
            except FlotillaError as error:
                link.attempted(error)
                if changes and (error.outcome_unknown or error.reason == "CLOSED") and not unknown:
                    unknown = True
                    deadline = min(deadline, asked + REQUEST_ID_SECONDS)
                error.outcome_unknown = unknown
                wrong_servers += error.reason == "WRONG_SERVER"
                retryable = (
                    (isinstance(error, UnavailableError) and "forgotten" not in error.metadata)
                    or (error.reason == "QUOTA_EXCEEDED" and error.retry_after is not None)
                    or (error.reason == "WRONG_SERVER" and wrong_servers < servers)
                )
                if waits and not changes and error.reason == "NOT_LEADER":
                    raise  # wait_for reports it, and finds a healthy server with a read that does not wait
                least = error.retry_after or 0
                left = deadline - time.monotonic() - _ATTEMPT_SECONDS_MIN
                if not retryable or left <= least or (unknown and "requestId" not in request):
                    raise
                link.waiting(error)
            pause = least + backoff(attempt) + link.retry_penalty()
            try:
                # Shorten the delay to fit the deadline, in case the server recovers late.
                await link.tasks.sleep(pause if pause <= left else max(least, left * random.uniform(0.5, 1)))
            except FlotillaError as error:
                error.outcome_unknown = unknown
                raise
        raise AssertionError("unreachable")
