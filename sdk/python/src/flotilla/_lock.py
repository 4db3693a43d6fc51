"""Locks and elections. Both use claims: fencing tokens that are attached to a lease and wait in a queue."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import socket
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Protocol, TypeVar

from ._calls import Caller, RetryLoop
from ._errors import (
    ClosedError,
    FlotillaError,
    LockHeldError,
    LostError,
    closed,
    invalid,
)
from ._handles import AsyncHeld, AsyncStream, Feed, limit_of, open_stream, opens
from ._lease import AsyncLease, hold
from ._tasks import Interrupted, backoff, fire, first, ignore_exception, invoke, log, signal, until
from ._tracing import leave_trace
from ._wire import Data, Duration, Fence, Json, bytes_of, datetime_of, int_of, to_bytes, to_seconds

T = TypeVar("T")

_SHORT_SECONDS = 0.1  # most locks are released sooner, and never need to be monitored
LEAVE_SECONDS = 2  # the timeout for leaving the wait queue after the caller gives up
_PROCESS_BYTES_MAX = 255  # the server's limit for a host or process name
_STOP_POLL_SECONDS = 0.1  # an event loop cannot wait for a threading.Event


class StopEvent(Protocol):
    """An event that stops `Elections.lead`, such as a `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool:
        """Report whether to stop. This must not block."""


@dataclass(frozen=True, slots=True)
class Holder:
    """A holder or waiter of a lock."""

    token: int
    lease: int
    shared: bool
    since: datetime
    host: str = ""
    """The host name. Like `pid` and `process`, the client reports it, and the server does not verify it."""
    pid: int = 0
    process: str = ""
    """The name of the executable or script."""
    credential: str = ""
    """The credential that made the request, as it appears in the audit log. The server records it."""


@dataclass(frozen=True, slots=True)
class LockInfo:
    """The holders and waiters of a lock."""

    name: str
    permits: int
    holder_count: int
    waiter_count: int
    holders: list[Holder]
    waiters: list[Holder]
    """The first 100 waiters."""


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election."""

    value: bytes
    token: int
    since: datetime

    @property
    def text(self) -> str:
        return self.value.decode()


@dataclass(frozen=True, slots=True)
class _Calls:
    join: str
    wait: str
    leave: str


_LOCK = _Calls("LockService/AcquireLock", "LockService/AwaitLock", "LockService/ReleaseLock")
_ELECTION = _Calls("ElectionService/Campaign", "ElectionService/AwaitLeadership", "ElectionService/Resign")


class _Claim:
    """One position in a wait queue."""

    def __init__(self, caller: Caller, calls: _Calls, request: Json, lease: AsyncLease, own: bool) -> None:
        self.caller = caller
        self.calls = calls
        self.lease = lease
        self.own = own  # nothing else depends on the lease
        self.name: str = request["name"]
        self.token = 0
        process = None if caller.shared.settings.hide_process else _own_process()
        self._request = {**request, "lease": lease.id, "process": process}
        self._join_id = caller.link.request_id()
        self._leave_id = caller.link.request_id()
        self._maybe_joined = False
        self._withdrawal: asyncio.Task[None] | None = None

    async def join(self) -> bool:
        """Join the wait queue. Return whether the claim has to wait."""
        was_joined, self._maybe_joined = self._maybe_joined, True
        try:
            response = await self.caller.write(self.calls.join, self._request, self._join_id)
        except FlotillaError as error:
            self._maybe_joined = was_joined or error.outcome_unknown
            raise
        self.token = int_of(response, "token")
        return bool(response.get("waiting"))

    async def wait(self, retries: RetryLoop) -> None:
        query = {"name": self.name, "token": self.token}
        await self.caller.wait_for(self.calls.wait, query, lambda response: not response.get("waiting"), retries)

    async def still_waits(self) -> bool:
        query = {"name": self.name, "token": self.token}
        return bool((await self.caller.after_waiting().read(self.calls.wait, query)).get("waiting"))

    async def leave(self) -> None:
        if not self.token:
            await self.join()  # the response was lost, so repeat the request to get the token
        await self.caller.write(self.calls.leave, {"name": self.name, "token": self.token}, self._leave_id)

    async def withdraw(self) -> None:
        """Give up once, however many callers ask, and wait briefly for the result."""
        self._withdrawal = self._withdrawal or self.lease._tasks.spawn(self.give_up())
        await first(self._withdrawal, timeout=LEAVE_SECONDS)

    async def give_up(self) -> None:
        """Leave the wait queue. On the caller's lease, keep retrying, because an abandoned claim blocks the lock."""
        if self.own:
            await self.lease._drop()
        elif self._maybe_joined:
            with contextlib.suppress(FlotillaError, Interrupted):
                await until(RetryLoop(self.caller.link, worked=True).retry(self.leave), self.lease._ended)


async def _take(
    caller: Caller,
    calls: _Calls,
    request: Json,
    wait: Duration | None,
    ttl: Duration | None,
    notice: Duration | None,
    lease: AsyncLease | None,
    worked: bool = False,
) -> _Claim:
    """Join the wait queue, and return once the claim is held. For `worked`, see RetryLoop."""
    if lease is not None:
        if ttl is not None or notice is not None:
            raise invalid("lease", "cannot be combined with ttl or notice")
        if lease._caller.namespace != caller.namespace:
            raise invalid("lease", "belongs to another namespace")
        lease.check()
    seconds = None if wait is None else to_seconds(wait, "wait")
    deadline = None if seconds is None else time.monotonic() + seconds
    request = {**request, "lineUp": seconds != 0}
    link = caller.link
    retries = RetryLoop(link, worked=worked)

    def check_open() -> None:
        if link.withdrawing:
            raise closed()

    async def step(attempt: Callable[[], Awaitable[T]]) -> T:
        return await (retries.retry(attempt) if deadline is None else attempt())

    async def grant() -> AsyncLease:
        return await hold(caller, 15 if ttl is None else ttl, notice or 0, waiting=True)

    for attempts in itertools.count(1):
        on = await step(grant) if lease is None else lease
        place = _Claim(caller, calls, request, on, own=lease is None)
        link.withdrawals.add(place.withdraw)
        try:
            check_open()
            if await step(place.join):
                left = None if deadline is None else deadline - time.monotonic()
                try:
                    await until(place.wait(retries), on._ended, timeout=left)
                except Interrupted:
                    on.check()
                    if await place.still_waits():
                        raise LockHeldError(f"another client still holds {place.name!r}", "LOCK_HELD") from None
            while place.own and on.held and not on._stop_waiting():
                await step(on._is_alive)
            on.check()
            check_open()
            return place
        except BaseException as error:
            try:
                if isinstance(error, LostError):
                    check_open()
                # Rejoin if the dedicated lease expired, but not if an administrator removed the claim.
                again = place.own and isinstance(error, LostError) and not await step(on._is_alive)
            finally:
                await place.withdraw()
            if not again or (deadline is not None and time.monotonic() >= deadline):
                raise
        finally:
            link.withdrawals.remove(place.withdraw)
        await link.tasks.sleep(backoff(attempts))
    raise AssertionError("unreachable")


class AsyncLock(AsyncHeld):
    """A held lock. Even during an outage, it is marked as lost before the server can grant it to another client."""

    name: str
    token: int
    """The fencing token, which is greater than the token of every previous holder."""

    def __init__(self, place: _Claim) -> None:
        super().__init__(place.caller)
        self.name = place.name
        self.token = place.token
        self._claim = place
        self._transactions: set[asyncio.Future[None]] = set()  # those in flight that may release the lock
        self._tasks.spawn(self._watch())

    @property
    def fence(self) -> Fence:
        """Pass this to writes. The server rejects them once the lock is lost, even if this process is unaware."""
        return Fence(self.name, self.token)

    def __repr__(self) -> str:
        return f"<Lock {self.name!r}, token {self.token}>"

    def _find_loss(self) -> FlotillaError | None:
        lease = self._claim.lease
        if lease.held:
            return None
        return lease.lost or LostError(f"the lease of {self.name!r} was released", "LEASE_NOT_FOUND")

    async def _watch(self) -> None:
        """Mark the lock as lost when its lease ends or an administrator force-releases it."""
        leave_trace()
        lease = self._claim.lease
        ends = (self._ended, lease._ended, self._tasks.closing)
        await first(*ends, timeout=_SHORT_SECONDS)
        query = {"name": self.name, "token": self.token, "untilLost": True}
        rpc, retries = self._claim.calls.wait, RetryLoop(self._link, worked=True)
        while self.held:
            try:
                await until(self._caller.wait_for(rpc, query, lambda _: False, retries, idle=lease._ttl / 3), *ends)
            except LostError as error:
                loss = LostError(f"the lease {lease.id} no longer holds {self.name!r}", "LEASE_NOT_FOUND")
                loss.__cause__ = error
                for transaction in list(self._transactions):  # the holder's own release is not a loss
                    await first(transaction, *ends)
                self._end(loss)
            except (Interrupted, FlotillaError):  # after a restore, another client can get the lock within one TTL
                await first(*ends, timeout=min(60, lease._ttl / 3))
        self._end()
        if self._claim.own and not self._released:
            lease._end(self._lost)  # let it expire, so that the holder keeps its notice period

    @contextlib.contextmanager
    def _in_transaction(self) -> Iterator[None]:
        """Delay the report of a loss while a transaction may be releasing the lock."""
        self._transactions.add(done := signal())
        try:
            yield
        finally:
            self._transactions.remove(done)
            fire(done)

    def _released_by_transaction(self) -> asyncio.Task[None] | None:
        """Mark the lock as released. Return the task that revokes its dedicated lease, if it has one."""
        self._released = True
        self._end()
        return self._tasks.spawn(self._claim.lease._drop()) if self._claim.own else None

    async def _release(self, held: bool) -> None:
        place = self._claim
        try:
            if held:
                await place.leave()
        except LostError as error:
            self._lost = self._lost or error
        except FlotillaError:
            self._tasks.spawn(place.give_up())
            raise
        if place.own:
            await place.lease._drop()


class AsyncLeadership(AsyncLock):
    """The leadership of an election. Releasing it resigns."""

    def __init__(self, place: _Claim, stop: StopEvent | None = None) -> None:
        super().__init__(place)
        self._stop = stop

    def check(self) -> None:
        """Raise an exception if the leadership is no longer held, or if `lead` was stopped."""
        super().check()
        _check_stop(self._stop)

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Wait until the leadership is lost or released, or `lead` is stopped. Return False on a timeout."""
        if self.held:
            await _first_or_stop(self._stop, self._ended, self._tasks.closing, timeout=limit_of(timeout))
        return not self.held or (self._stop is not None and self._stop.is_set())

    async def proclaim(self, value: Data) -> None:
        """Publish a new leader value to observers."""
        request = {"name": self.name, "token": self.token, "value": to_bytes(value, "value")}
        await self._caller.write("ElectionService/Proclaim", request)


def _check_stop(stop: StopEvent | None) -> None:
    if stop is not None and stop.is_set():
        raise ClosedError("the candidate was stopped", "CLOSED")


async def _first_or_stop(stop: StopEvent | None, *futures: asyncio.Future[Any], timeout: float | None = None) -> None:
    """Like `first`, but also return once `stop` is set."""

    async def poll(event: StopEvent) -> None:
        while not event.is_set():
            await asyncio.sleep(_STOP_POLL_SECONDS)

    with contextlib.suppress(Interrupted):
        await (first(*futures, timeout=timeout) if stop is None else until(poll(stop), *futures, timeout=timeout))


class Candidate:
    """The steps of `Elections.lead`. The blocking client uses them too, but runs the work on the caller's thread."""

    def __init__(
        self,
        caller: Caller,
        name: str,
        value: Data,
        ttl: Duration | None,
        notice: Duration | None,
        lease: AsyncLease | None,
        stop: StopEvent | None,
    ) -> None:
        self._caller = caller
        self._stop = stop
        self._request = {"name": name, "value": to_bytes(value, "value")}
        self._options = ttl, notice, lease
        self._leadership: AsyncLeadership | None = None
        self.again = True
        """Whether to campaign for another term."""

    async def campaign(self) -> AsyncLeadership:
        worked = self._leadership is not None
        _check_stop(self._stop)
        taking = asyncio.create_task(_take(self._caller, _ELECTION, self._request, None, *self._options, worked))
        try:
            await _first_or_stop(self._stop, taking)
            _check_stop(self._stop)
        except (Exception, asyncio.CancelledError):
            taking.cancel()
            await first(taking)
            if not taking.cancelled() and taking.exception() is None:  # it was elected at the same moment
                await taking.result().withdraw()
            raise
        self._leadership = AsyncLeadership(taking.result(), self._stop)
        return self._leadership

    async def resign(self, error: BaseException | None) -> None:
        """End a term after its work has returned or raised `error`, and decide whether another follows."""
        leadership, self.again = self._leadership, False
        assert leadership is not None
        if leadership._tasks.forked:
            return
        lost = leadership.lost
        resigning = leadership._tasks.spawn(leadership.release())
        resigning.add_done_callback(ignore_exception)  # the leadership then expires after its TTL
        if isinstance(error, LostError):
            # A fenced write can fail before the client learns of the loss. The response to resigning reveals it.
            await first(resigning)
            lost = leadership.lost
        else:
            await first(resigning, timeout=LEAVE_SECONDS)
        self.again = lost is not None and (error is None or isinstance(error, Exception))
        if self.again and error is not None and not isinstance(error, LostError):
            log.warning("the leader of %r failed after it lost the leadership", leadership.name, exc_info=error)


async def _serve(leadership: AsyncLeadership, work: Callable[[AsyncLeadership], Any]) -> Any:
    """Run a leader's work, and cancel it if the leadership is lost. Never return while the work is running."""
    working = asyncio.create_task(invoke(work, leadership))
    working.add_done_callback(ignore_exception)
    cancelled: asyncio.CancelledError | None = None
    try:
        await _first_or_stop(leadership._stop, working, leadership._ended, leadership._tasks.closing)
        if leadership.lost is None:  # the work may have resigned
            await _first_or_stop(leadership._stop, working)
    except asyncio.CancelledError as error:
        cancelled = error
    while working.cancel():
        try:
            await first(working)
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled
    if working.cancelled():
        _check_stop(leadership._stop)
    return None if working.cancelled() and leadership.lost is not None else working.result()


class AsyncLocks:
    """The locks of a namespace."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @opens
    async def acquire(
        self,
        name: str,
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        notice: Duration | None = None,
        lease: AsyncLease | None = None,
        shared: bool = False,
        permits: int | None = None,
    ) -> AsyncLock:
        """Acquire a lock, and renew it until it is released. Locks are not reentrant.

        :param wait: how long to wait before raising LockHeldError, or UnavailableError if the server is unreachable at
            that point. Use 0 to try once, or None to wait indefinitely, even across outages.
        :param ttl: how long the lock stays held if this process crashes. Defaults to 15 s.
        :param notice: mark the lock as lost this long before the TTL expires, so that work has time to stop.
        :param lease: an existing lease to use instead of a dedicated lease.
        :param shared: acquire a shared (read) lock.
        :param permits: make the lock a semaphore with this many permits.
        """
        request = {"name": name, "shared": shared, "permits": permits}
        return AsyncLock(await _take(self._caller, _LOCK, request, wait, ttl, notice, lease))

    async def get(self, name: str) -> LockInfo | None:
        """Return the holders and waiters of a lock, or None if it is free."""
        response = await self._caller.read("LockService/GetLock", {"name": name})
        return _lock_info(response["lock"]) if "lock" in response else None

    async def force_release(self, name: str) -> list[Holder]:
        """Remove all holders of a lock and return them. This requires the `admin` permission."""
        response = await self._caller.write("LockService/ForceReleaseLock", {"name": name})
        return [_holder(claim) for claim in response.get("released", ())]

    async def scan(self, prefix: str = "") -> AsyncIterator[LockInfo]:
        """Iterate over the held locks. Each result includes only the first holder."""
        async for lock in self._caller.pages("LockService/ListLocks", "locks", prefix):
            yield _lock_info(lock)


class AsyncElections:
    """The elections of a namespace."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @opens
    async def campaign(
        self,
        name: str,
        value: Data = b"",
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        notice: Duration | None = None,
        lease: AsyncLease | None = None,
    ) -> AsyncLeadership:
        """Wait until this process is the leader. Observers then see `value`. See `Locks.acquire` for the options."""
        request = {"name": name, "value": to_bytes(value, "value")}
        return AsyncLeadership(await _take(self._caller, _ELECTION, request, wait, ttl, notice, lease))

    async def lead(
        self,
        name: str,
        work: Callable[[AsyncLeadership], Awaitable[T]],
        value: Data = b"",
        *,
        ttl: Duration | None = None,
        notice: Duration | None = None,
        lease: AsyncLease | None = None,
        stop: StopEvent | None = None,
    ) -> T:
        """Campaign, call `work` as the leader, resign, and return the result of `work` or raise its exception.

        If the leadership is lost, this waits for `work` to end, discards its outcome, and campaigns again. An asyncio
        function is cancelled at that point. A blocking function runs on the calling thread, and must watch for the
        loss with `wait_lost` or `check`. See `campaign` for the other options.

        :param stop: set this event to stop. A waiting candidate leaves the election and raises ClosedError. A leader's
            work is notified as for a loss, but keeps the leadership until it has ended.
        """
        candidate = self._candidate(name, value, ttl=ttl, notice=notice, lease=lease, stop=stop)
        while True:
            leadership = await candidate.campaign()
            try:
                result: T = await _serve(leadership, work)
            except BaseException as error:
                await candidate.resign(error)
                if not candidate.again:
                    raise
            else:
                await candidate.resign(None)
                if not candidate.again:
                    return result

    async def leader(self, name: str) -> Leader | None:
        """Return the current leader, or None."""
        return _leader(await self._caller.read("ElectionService/Leader", {"name": name}))

    @opens
    async def watch(self, name: str) -> AsyncStream[Leader | None]:
        """Iterate over the current leader and each change. A slow reader skips to the latest state."""
        return await _follow_leader(self._caller, name)

    def _candidate(
        self,
        name: str,
        value: Data,
        *,
        ttl: Duration | None,
        notice: Duration | None,
        lease: AsyncLease | None,
        stop: StopEvent | None,
    ) -> Candidate:
        return Candidate(self._caller, name, value, ttl, notice, lease, stop)


async def _follow_leader(caller: Caller, name: str) -> AsyncStream[Leader | None]:
    rpc = "ElectionService/Leader"
    request: Json = {"name": name}

    async def fetch(feed: Feed[Leader | None]) -> None:
        response = await caller.read(rpc, request)
        retries = RetryLoop(caller.link, worked=True)
        while True:
            feed.replace(_leader(response))
            known = int_of(response, "version")
            query = {**request, "knownVersion": known}
            response = await caller.wait_for(rpc, query, lambda update: int_of(update, "version") != known, retries)

    return await open_stream(caller, fetch)


def _own_process() -> Json:
    """Describe this process, without its arguments, which may contain secrets. The ID changes after a fork."""

    def fit(text: str) -> str:
        return text.encode(errors="replace")[:_PROCESS_BYTES_MAX].decode(errors="ignore")

    folder, script = os.path.split(sys.argv[0] if sys.argv else "")
    if script == "__main__.py":
        script = os.path.basename(folder)
    name = "python" if script in ("", "-", "-c") else script
    return {"host": fit(socket.gethostname()), "pid": os.getpid(), "name": fit(name)}


def _holder(claim: Json) -> Holder:
    process = claim.get("process", {})
    return Holder(
        token=int_of(claim, "token"),
        lease=int_of(claim, "lease"),
        shared="shared" in claim,
        since=datetime_of(claim["since"]),
        host=process.get("host", ""),
        pid=int_of(process, "pid"),
        process=process.get("name", ""),
        credential=claim.get("credential", ""),
    )


def _lock_info(lock: Json) -> LockInfo:
    return LockInfo(
        name=lock["name"],
        permits=int_of(lock, "permits"),
        holder_count=int_of(lock, "holderCount"),
        waiter_count=int_of(lock, "waiterCount"),
        holders=[_holder(claim) for claim in lock.get("holders", ())],
        waiters=[_holder(claim) for claim in lock.get("waiters", ())],
    )


def _leader(response: Json) -> Leader | None:
    if (leader := response.get("leader")) is None:
        return None
    return Leader(bytes_of(leader, "value"), int_of(leader, "token"), datetime_of(leader["since"]))
