"""Work groups, which divide partitions among workers."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import socket
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from ._calls import Caller, RetryLoop
from ._errors import FlotillaError, LostError, PermanentError, find_error
from ._handles import AsyncRunning, limit_of, opens
from ._lease import AsyncLease, hold
from ._tasks import (
    Interrupted,
    Signal,
    backoff,
    fire,
    first,
    handler_backoff,
    ignore_exception,
    invoke,
    log,
    signal,
    until,
)
from ._wire import Duration, Fence, Json, int_of, seconds_of, to_duration, to_seconds

_BACKOFF_RESET_SECONDS = 5 * 60  # the backoff resets after a handler has run this long
_LEAVE_SECONDS = 2


@dataclass(frozen=True, slots=True)
class WorkGroupInfo:
    """A work group."""

    name: str
    partitions: int
    workers: int


class AsyncPartition:
    """A partition that this worker owns."""

    number: int
    fence: Fence
    """Pass this to writes. The server rejects them once another worker owns the partition."""

    def __init__(self, group: str, number: int, token: int) -> None:
        self.number = number
        self.fence = Fence(f"{group}/{number}", token)
        self._cancelled = signal()
        self._progressed = True
        self._working = False

    @property
    def cancelled(self) -> bool:
        """Whether the handler must stop. The next worker gets the partition once the handler returns."""
        return self._cancelled.done()

    async def wait_cancelled(self, timeout: Duration | None = None) -> bool:
        """Wait until the partition is cancelled. Return False if the timeout expires first."""
        await first(self._cancelled, timeout=limit_of(timeout))
        return self.cancelled

    def progress(self) -> None:
        """Report progress. In a group with `progress_within`, a worker without progress loses its partitions."""
        self._progressed = True

    def __repr__(self) -> str:
        return f"<Partition {self.fence.lock}>"


class _Membership:
    """A worker's membership in its group, for the lifetime of one lease."""

    def __init__(self, worker: AsyncWorker, lease: AsyncLease) -> None:
        self.token = 0
        self._worker = worker
        self._caller = worker._caller
        self._tasks = worker._tasks
        self._lease = lease
        self._partitions: dict[int, AsyncPartition] = {}  # by fencing token
        self._working: dict[AsyncPartition, asyncio.Task[None]] = {}
        self._releasing: set[AsyncPartition] = set()
        self._progress_within = 0.0
        self._reporting: asyncio.Task[None] | None = None
        self._over: Signal = signal()
        self._failure: BaseException | None = None

    async def serve(self, former_token: int, retries: RetryLoop) -> None:
        """Run until the worker stops or the membership is lost. Raise if the worker should not rejoin."""
        try:
            await until(self._follow(former_token, retries), self._over, self._lease._ended, self._worker._stopping)
        except Interrupted:
            pass
        except LostError as error:
            if error.reason == "NAME_TAKEN":
                raise
        finally:
            await self._leave()
        if self._failure is not None:
            raise self._failure

    async def _follow(self, former_token: int, retries: RetryLoop) -> None:
        worker = self._worker
        request = {
            "worker": worker.name,
            "lease": self._lease.id,
            "partitions": worker._partitions,
            "formerToken": former_token,
        }
        request_id = worker._link.request_id()
        self.token = int_of(await retries.retry(lambda: self._write("JoinWorkGroup", request, request_id)), "token")
        known = None
        while True:
            query = {"name": worker._group, "token": self.token, "knownVersion": known}
            assignment = await self._caller.wait_for(
                "WorkGroupService/AwaitAssignment", query, lambda update: int_of(update, "version") != known, retries
            )
            if assignment.get("replaced"):
                raise LostError(f"another process has joined as {worker.name!r}", "NAME_TAKEN")
            known = int_of(assignment, "version")
            self._apply(assignment)

    def _apply(self, assignment: Json) -> None:
        assigned = {int_of(raw, "token"): raw for raw in assignment.get("partitions", ())}
        for token in self._partitions.keys() - assigned.keys():
            gone = self._partitions.pop(token)
            self._releasing.discard(gone)
            fire(gone._cancelled)
        for token, raw in assigned.items():
            partition = self._partitions.get(token)
            if partition is None:
                partition = self._partitions[token] = AsyncPartition(self._worker._group, int_of(raw, "number"), token)
                self._working[partition] = self._tasks.spawn(self._work(partition))
            if raw.get("release") and partition not in self._releasing:
                self._releasing.add(partition)
                fire(partition._cancelled)
                self._tasks.spawn(self._release(partition))
        within = seconds_of(assignment.get("settings", {}), "progressWithin")
        if within != self._progress_within:
            self._progress_within = within
            if self._reporting is not None:
                self._reporting.cancel()
            self._reporting = self._tasks.spawn(self._report_progress(within)) if within else None

    async def _work(self, partition: AsyncPartition) -> None:
        """Run the handler until it returns, backing off after each failure."""
        failures = 0
        try:
            while not partition.cancelled:
                begun = time.monotonic()
                partition._working = partition._progressed = True
                call = self._tasks.spawn(invoke(self._worker._work, partition))
                call.add_done_callback(ignore_exception)
                await first(call, partition._cancelled)
                call.cancel()
                await first(call)
                partition._working = False
                if call.cancelled() or (error := call.exception()) is None or partition.cancelled:
                    return
                if find_error(error, PermanentError) is not None:
                    self._failure = error
                    fire(self._over)
                    return
                log.error("the handler for %r failed and will be retried", partition, exc_info=error)
                failures = 1 if time.monotonic() - begun > _BACKOFF_RESET_SECONDS else failures + 1
                await first(partition._cancelled, timeout=handler_backoff(failures))
        finally:
            del self._working[partition]

    async def _release(self, partition: AsyncPartition) -> None:
        if (working := self._working.get(partition)) is not None:
            await first(working)
        request = {"token": self.token, "partitionTokens": [partition.fence.token]}
        retries = RetryLoop(self._worker._link, worked=True)
        with contextlib.suppress(FlotillaError, Interrupted):  # it is then released when the membership ends
            await until(retries.retry(lambda: self._write("ReleasePartitions", request)), self._over)

    async def _report_progress(self, within: float) -> None:
        """Report progress while all partitions make it. Otherwise, stop before the server reassigns them."""
        reported = time.monotonic()
        request = {"name": self._worker._group, "token": self.token, "progressWithin": to_duration(within, "within")}
        for partition in self._working:
            partition._progressed = True
        while time.monotonic() - reported < within * 3 / 4:
            if all(partition._progressed or not partition._working for partition in self._working):
                asked, counted = time.monotonic(), list(self._working)
                with contextlib.suppress(FlotillaError):
                    await self._caller.within(within / 8).write("WorkGroupService/ReportProgress", request)
                    reported = asked
                    for partition in counted:
                        partition._progressed = False
            await asyncio.sleep(within / 8)
        log.warning("%r did not report progress in time, and will rejoin", self._worker)
        fire(self._over)

    async def _leave(self) -> None:
        fire(self._over)
        if self._reporting is not None:
            self._reporting.cancel()
        for partition in self._working:
            fire(partition._cancelled)
        if self._working:
            await asyncio.wait(self._working.values())
        if self.token and self._lease.held:
            with contextlib.suppress(FlotillaError):
                request = {"name": self._worker._group, "token": self.token}
                await self._caller.within(_LEAVE_SECONDS).write("WorkGroupService/LeaveWorkGroup", request)
        await first(self._tasks.spawn(self._lease._drop()), timeout=_LEAVE_SECONDS)

    async def _write(self, method: str, request: Json, request_id: str | None = None) -> Json:
        request = {"name": self._worker._group, **request}
        return await self._caller.write(f"WorkGroupService/{method}", request, request_id)


class AsyncWorker(AsyncRunning):
    """A member of a work group. Closing it cancels its partitions, waits for their handlers, and leaves the group."""

    name: str

    def __init__(
        self, caller: Caller, group: str, name: str, partitions: int, ttl: float, work: Callable[..., object]
    ) -> None:
        super().__init__(caller)
        self.name = name
        self._group = group
        self._partitions = partitions
        self._ttl = ttl
        self._work = work
        self._start(self._run())

    def __repr__(self) -> str:
        return f"<Worker {self.name!r} of {self._group!r}>"

    async def _run(self) -> None:
        retries = RetryLoop(self._link)
        token = memberships = 0
        while not self._stopping.done():
            # Handlers have a third of the TTL to stop before their partitions can be reassigned.
            holding = retries.retry(lambda: hold(self._caller, self._ttl, self._ttl / 3))
            try:
                membership = _Membership(self, await until(holding, self._stopping))
            except (Interrupted, LostError):
                pass
            else:
                await membership.serve(token, retries)
                token = membership.token or token
            memberships += 1
            await first(self._stopping, timeout=backoff(memberships))


class AsyncWorkGroups:
    """The work groups of a namespace."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @opens
    async def join(
        self,
        group: str,
        work: Callable[[AsyncPartition], object],
        *,
        partitions: int = 0,
        name: str | None = None,
        ttl: Duration = 15,
    ) -> AsyncWorker:
        """Join a group, and return a running worker that calls `work` for each assigned partition.

        `work` should run until its partition is cancelled. If it raises an exception, it is retried after a delay. A
        PermanentError stops the worker instead.

        :param partitions: if the group does not exist, create it with this many partitions.
        :param name: a worker that rejoins with the same name within the group's `grace` gets its partitions back.
        :param ttl: how long the worker keeps its partitions if this process crashes.
        """
        if not callable(work):
            raise TypeError(f"work must be callable, not {type(work).__name__}")
        name = f"{socket.gethostname()}-{secrets.token_hex(4)}" if name is None else name
        return AsyncWorker(self._caller, group, name, partitions, to_seconds(ttl, "ttl", 1), work)

    async def configure(
        self, group: str, partitions: int, *, grace: Duration | None = None, progress_within: Duration | None = None
    ) -> None:
        """Create a group, or replace its settings."""
        settings = {
            "partitions": partitions,
            "grace": to_duration(grace, "grace"),
            "progressWithin": to_duration(progress_within, "progress_within"),
        }
        await self._caller.write("WorkGroupService/SetWorkGroup", {"name": group, "settings": settings})

    async def delete(self, group: str) -> bool:
        """Delete a group. Return whether it existed."""
        return "deleted" in await self._caller.write("WorkGroupService/DeleteWorkGroup", {"name": group})

    async def scan(self, prefix: str = "") -> AsyncIterator[WorkGroupInfo]:
        """Iterate over the groups, sorted by name."""
        async for info in self._caller.pages("WorkGroupService/ListWorkGroups", "groups", prefix):
            yield WorkGroupInfo(info["name"], int_of(info["settings"], "partitions"), int_of(info, "workers"))
