"""The queue consumer, which receives messages, extends their visibility timeouts, and acks or nacks them."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import time
from collections import deque
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from ._calls import REQUEST_ID_SECONDS, Caller, RetryLoop
from ._delay import RetryAfter, Snooze
from ._errors import ClosedError, FlotillaError, LostError, PermanentError, find_error
from ._handles import AsyncRunning
from ._jobs import InvalidResultError
from ._message import AsyncMessage, nack_request, snooze_request
from ._pace import HOLD_SECONDS, PREFETCH_VISIBILITY_MIN, HandlerPace
from ._settler import ACK, UNTRIED, Settled, Settler
from ._streams import NoStream
from ._tasks import (
    Interrupted,
    Scope,
    Signal,
    Threaded,
    fire,
    first,
    handler_backoff,
    ignore_exception,
    invoke,
    invoke_within,
    log,
    notify,
    signal,
    until,
)
from ._tracing import handler_scope
from ._wire import Duration, Json, datetime_of, error_of_result, to_duration, to_seconds

RECEIVED_MAX = 100
_JOB_HEARTBEAT_SECONDS = 10  # extensions of a tracked message detect its cancellation
_DELAY_SECONDS_MAX = 12 * 3600
_STUCK_SECONDS = 10  # how long a handler has to return after its time limit, unless that limit is shorter
_EFFECTS_OF_STOPPING = (InterruptedError, InvalidResultError, LostError)  # not worth reporting after a cancellation

_How = tuple[str, Json]  # the method and the fields of the call that settles a message


@dataclass(frozen=True)
class ConsumerOptions:
    handler: Callable[[AsyncMessage], object]
    concurrency: int
    visibility: float
    grace: float
    backoff: Callable[[int], Duration] | None
    on_error: Callable[[Exception, AsyncMessage], object] | None


@dataclass(eq=False, slots=True)
class _Job:
    message: AsyncMessage
    asked: float  # when its receive was sent
    handling: asyncio.Task[object] | None = None
    expires: float = math.inf  # when its handler is cancelled, on the clock of the event loop
    stale: bool = False  # the server has rejected its receipt
    interrupted: bool = False  # its handler's task was running when it was cancelled

    def cancel(self) -> None:
        if not self.message._cancelled and not self.message._settled:
            self.interrupt()

    def time_out(self) -> None:
        if not self.message._settled:
            self.message._timed_out = True
            self.cancel()

    def explain_stale(self) -> None:
        """Time out if that explains a stale receipt. The server's timer starts before that of the consumer."""
        if (limit := self.message.attempt_timeout) and time.monotonic() - self.asked >= limit.total_seconds():
            self.time_out()

    def interrupt(self) -> None:
        self.message._cancelled = True
        if self.handling is not None:
            self.interrupted |= self.handling.cancel()


class AsyncConsumer(AsyncRunning):
    """Runs a handler for each message. Closing it waits for running handlers, and acks or nacks their messages."""

    def __init__(self, caller: Caller, queue: str, options: ConsumerOptions) -> None:
        super().__init__(caller)
        self._queue = queue
        self._options = options
        self._visibility = to_duration(options.visibility, "visibility")
        self._jobs: dict[_Job, Signal] = {}  # each is done once its message is settled
        self._handling = 0
        # The messages that wait for a handler, each with the time of its receive and the time at which it is returned.
        self._prefetched: deque[tuple[AsyncMessage, float, float]] = deque()
        self._holding: asyncio.TimerHandle | None = None
        self._expiry: asyncio.Handle | None = None  # no later than the first job expires
        self._expiry_due = math.inf  # with uvloop, the handle of a very short timer has no `when`
        self._ahead = 0  # how many messages to prefetch
        self._wanted: int | None = None  # the capacity that the next receive waits for
        self._capacity_freed = signal()
        self._renew_now = signal()
        self._grace_over = signal()
        self._pace = HandlerPace()
        self._settler = Settler(caller, queue, self._grace_over)
        self._start(self._run())

    def __repr__(self) -> str:
        return f"<Consumer of {self._queue!r}>"

    async def _run(self) -> None:
        renewing = self._tasks.spawn(self._renew())
        try:
            await self._receive()
        finally:
            try:
                await self._finish()
            finally:
                renewing.cancel()
                if self._expiry is not None:
                    self._expiry.cancel()

    async def _receive(self) -> None:
        retries = RetryLoop(self._link)
        # If a response is lost, repeat the same request, so that its messages arrive before their visibility timeout.
        request_id, asked = "", 0.0
        request: Json = {}
        drained, may_prefetch, was_parked, received = False, False, False, 0
        try:
            while not self._stopping.done():
                self._tasks.check()
                prefetches = may_prefetch and not drained and self._options.visibility >= PREFETCH_VISIBILITY_MIN
                self._ahead = self._pace.ahead(self._options.concurrency) if prefetches else 0
                if not await self._await_capacity(0 if drained else received):
                    continue
                waited, drained = drained, False
                if waited:
                    # An empty receive costs a commit, and a wait does not. A parked receive gets the next message in
                    # the commit of its send. That counts as prefetching, because this process may be gone by then.
                    request_id, request = self._link.request_id(), self._request(0, self._capacity())
                    response = await self._await_messages(request if may_prefetch else None, request_id, retries)
                    asked, was_parked = time.monotonic(), response is None
                    if response is not None:
                        accepted = self._accept(response, request, asked, returns=self._is_old(response))
                        request_id, drained = "", accepted > 0
                    if drained or self._stopping.done():
                        continue
                if not request_id or time.monotonic() - asked > REQUEST_ID_SECONDS:
                    request_id, asked, was_parked = self._link.request_id(), time.monotonic(), False
                    free = min(self._capacity(), self._options.concurrency - self._handling)
                    request = self._request(free, self._capacity() - free)
                if self._settler.flush():
                    await asyncio.sleep(0)  # the receive then shares their request and their commit
                try:
                    # Stopping does not cancel this call, because any messages in its response must be nacked.
                    response = await self._caller.write("QueueService/ReceiveMessages", request, request_id)
                except FlotillaError as error:
                    await until(retries.back_off(error), self._stopping)
                    continue
                request_id, limit, may_prefetch = "", request["limit"], bool(response.get("mayPrefetch"))
                retries.succeeded()
                self._pace.received(time.monotonic() - asked)
                # A parked receive may have been applied at any time, so its visibility timeout may be almost over.
                received = self._accept(response, request, asked, returns=was_parked)
                # A busy queue refills during the round trip, so a short response counts only after a wait.
                short = received < (limit if waited else 1)
                drained = short and bool(limit or may_prefetch) and not response.get("over")
                if was_parked:  # an ordinary wait handles whatever has made it fail
                    drained, may_prefetch = True, False
        except Interrupted:
            pass
        finally:
            retries.stop()

    def _request(self, limit: int, prefetch: int) -> Json:
        return {"queue": self._queue, "limit": limit, "prefetch": prefetch or None, "visibility": self._visibility}

    async def _await_messages(self, parked: Json | None, request_id: str, retries: RetryLoop) -> Json | None:
        """Wait until a message may be available. Return the response to the parked receive, or None to repeat it."""
        if parked is not None:
            with contextlib.suppress(NoStream):
                return await self._caller.park({**parked, "requestId": request_id}, self._stopping)
        await until(wait_for_messages(self._caller, self._queue, retries), self._stopping)
        return {}

    def _is_old(self, parked: Json) -> bool:
        """Whether this process was frozen after a parked receive, so that another consumer may have its messages."""
        oldest = time.time() - self._options.visibility / 3
        return any(datetime_of(one["sentAt"]).timestamp() < oldest for one in parked.get("messages", ()))

    def _capacity(self) -> int:
        """Return how many messages to receive. Receives overlap with pending acks."""
        most = self._options.concurrency + self._ahead
        return min(min(most - self._handling, 2 * most - len(self._jobs)) - len(self._prefetched), RECEIVED_MAX)

    async def _await_capacity(self, received: int) -> bool:
        """Wait until a receive is worthwhile. Return False if the conditions must be checked again first."""
        # One large receive costs less than several small ones, so let quick handlers finish the last messages.
        wanted = min(self._capacity() + received, max(self._options.concurrency, self._ahead), RECEIVED_MAX)
        await self._await_freed(1, None)
        if gather := self._pace.gather_seconds:
            await self._await_freed(wanted, gather)
        self._tasks.check()
        return self._capacity() > 0 and not self._stopping.done()

    async def _await_freed(self, wanted: int, timeout: float | None) -> None:
        if self._capacity() < wanted:
            self._wanted, self._capacity_freed = wanted, signal()
            await first(self._capacity_freed, self._stopping, self._tasks.closing, timeout=timeout)
            self._wanted = None

    def _receive_is_due(self) -> bool:
        return self._wanted is not None and self._capacity() >= self._wanted

    def _freed(self) -> None:
        if self._receive_is_due():
            fire(self._capacity_freed)

    def _accept(self, response: Json, request: Json, asked: float, *, returns: bool = False) -> int:
        """Start a handler for each message, or keep the message until one is free. Return their number."""
        messages = [AsyncMessage(self._caller, self._queue, one, request) for one in response.get("messages", ())]
        overdue = time.monotonic() + HOLD_SECONDS
        for message in messages:
            if returns:
                self._begin(message, asked, returns=True)
            elif self._handling < self._options.concurrency and not self._prefetched:
                self._begin(message, asked)
            else:
                self._prefetched.append((message, asked, overdue))
        self._start_prefetched()
        return len(messages)

    def _start_prefetched(self) -> None:
        """Start the oldest prefetched messages. Return them all if one is overdue, or if the consumer is stopping."""
        while self._prefetched:
            left = self._prefetched[0][2] - time.monotonic()
            if left <= 0 or self._stopping.done() or self._tasks.closing.done():
                self._pace.reset()
                self._ahead = 0
                while self._prefetched:
                    self._begin(*self._prefetched.popleft()[:2], returns=True)
            elif self._handling < self._options.concurrency:
                self._begin(*self._prefetched.popleft()[:2])
            else:
                self._holding = self._holding or self._tasks.loop.call_later(left, self._held)
                return

    def _held(self) -> None:
        self._holding = None
        self._start_prefetched()

    def _begin(self, message: AsyncMessage, asked: float, *, returns: bool = False) -> None:
        job = _Job(message, asked)
        message._consumed = True
        visibility = self._options.visibility
        age = time.monotonic() - asked
        if age > visibility / 3:  # after an outage only the server knows how much time is left
            age = 0
            fire(self._renew_now)
        self._keep(job, visibility - age)
        self._handling += not returns
        handler = self._options.handler
        if isinstance(handler, Threaded) and not (returns or message.attempt_timeout or self._stopping.done()):
            self._jobs[job] = signal()
            self._start_thread(handler, job)
        else:
            self._jobs[job] = self._tasks.spawn(self._work(job, None if returns else self._handle))

    def _keep(self, job: _Job, seconds: float) -> None:
        """Cancel the job's handler after this time. One timer serves all jobs, because most finish long before."""
        job.expires = self._tasks.loop.time() + seconds
        self._expire_at(job.expires)

    def _expire_at(self, when: float) -> None:
        if when < self._expiry_due:
            if self._expiry is not None:
                self._expiry.cancel()
            self._expiry, self._expiry_due = self._tasks.loop.call_at(when, self._expire), when

    def _expire(self) -> None:
        self._expiry, self._expiry_due, now = None, math.inf, self._tasks.loop.time()
        for job in self._jobs:
            if job.expires <= now:
                job.expires = math.inf
                job.cancel()
        self._expire_at(min((job.expires for job in self._jobs), default=math.inf))

    def _start_thread(self, handler: Threaded, job: _Job) -> None:
        """Run a blocking handler. If it succeeds, its job needs no task, which would cost more than all the rest."""
        message, done, began = job.message, self._jobs[job], time.monotonic()

        def returned(_: object, error: Exception | None) -> None:
            self._pace.finished(time.monotonic() - began)
            if error is not None or message._saw_cancelled or message._unsent_progress is not None:
                finish(self._work(job, lambda _: self._conclude(job, error)))
                return
            self._free_handler()
            if message._settled:
                acked(None)
            else:
                self._settle(message, ACK, acked)

        def acked(failure: BaseException | None) -> None:
            if failure is None:
                self._forget(job)
                fire(done)
            else:
                finish(self._fail_to_settle(job, failure))

        def finish(rest: Coroutine[Any, Any, None]) -> None:
            self._tasks.spawn(rest).add_done_callback(lambda _: fire(done))

        try:
            handler.start(self._scope(message), returned, message)
        except RuntimeError as error:  # no thread could be started
            self._tasks.loop.call_soon(returned, None, error)

    async def _work(self, job: _Job, handle: Callable[[_Job], Coroutine[Any, Any, _How | None]] | None) -> None:
        """Settle a message as `handle` says. Without it, return the message."""
        try:
            try:
                how = UNTRIED if handle is None else await handle(job)
            finally:
                if handle is not None:
                    self._free_handler()
            if how is not None and not job.message._settled and not (job.message._stale and how is not ACK):
                if how is not UNTRIED:
                    await job.message._flush_progress()
                outcome: asyncio.Future[BaseException | None] = self._tasks.loop.create_future()
                self._settle(job.message, how, lambda error: None if outcome.done() else outcome.set_result(error))
                await self._report_failure(await outcome, job.message)
        except FlotillaError as error:
            await self._report_failure(error, job.message)
        finally:
            self._forget(job)

    async def _fail_to_settle(self, job: _Job, failure: BaseException) -> None:
        try:
            await self._report_failure(failure, job.message)
        finally:
            self._forget(job)

    async def _report_failure(self, failure: BaseException | None, message: AsyncMessage) -> None:
        if isinstance(failure, Exception) and not isinstance(failure, ClosedError):
            await self._report(failure, message)

    def _free_handler(self) -> None:
        self._handling -= 1
        self._start_prefetched()
        self._freed()

    def _settle(self, message: AsyncMessage, how: _How, settled: Settled) -> None:
        self._settler.add(message, how, self._pace.gather_seconds, settled)
        if not self._handling and not self._receive_is_due():  # nothing is about to join it
            self._settler.flush()

    def _forget(self, job: _Job) -> None:
        del self._jobs[job]
        self._freed()

    def _scope(self, message: AsyncMessage) -> Scope:
        return functools.partial(handler_scope, self._caller.tracing, message.attributes)

    async def _handle(self, job: _Job) -> _How | None:
        """Run the handler, and return the call that settles the message, if it needs one."""
        message = job.message
        if self._stopping.done() or message._cancelled:
            return UNTRIED
        began = time.monotonic()
        error = await (self._invoke_with_limit(job) if message.attempt_timeout else self._invoke(job))
        self._pace.finished(time.monotonic() - began)
        return await self._conclude(job, error)

    async def _conclude(self, job: _Job, error: BaseException | None) -> _How | None:
        """Report the error of a handler that has ended, and decide how to settle its message."""
        message = job.message
        if message._timed_out and not message._settled and (error or message._saw_cancelled or job.interrupted):
            await self._report(_time_limit_error(message, error), message)
            return None  # the server fails the attempt, and a nack could replace its reason or undo the attempt
        if (snooze := find_error(error, Snooze)) and not find_error(error, PermanentError):
            return "NackMessages", snooze_request(snooze.seconds)
        # A handler that noticed its cancellation may have stopped early, however it ends. A thread notices only if it
        # checks, so one that never saw the cancellation has run to its end.
        if message._saw_cancelled or job.interrupted:
            if isinstance(error, Exception) and not isinstance(error, _EFFECTS_OF_STOPPING):
                await self._report(error, message)
            return UNTRIED
        if error is None:
            return ACK
        cancelled = job.handling is not None and job.handling.cancelled()
        if (message._cancelled and cancelled) or (message._stale and find_error(error, LostError)):
            return UNTRIED
        if isinstance(error, Exception):
            await self._report(error, message)
        if (permanent := find_error(error, PermanentError)) is not None:
            return "NackMessages", nack_request(None, _describe(permanent), True)
        if message._cancelled:
            return UNTRIED
        retry = find_error(error, RetryAfter)
        reason = _describe(retry or error)
        delay = retry.seconds if retry else await self._delay(message.deliveries)
        return "NackMessages", nack_request(delay, reason, False)

    async def _invoke_with_limit(self, job: _Job) -> BaseException | None:
        enforcing = self._tasks.spawn(self._enforce_time_limit(job))
        try:
            return await self._invoke(job)
        finally:
            enforcing.cancel()

    async def _enforce_time_limit(self, job: _Job) -> None:
        """Cancel the handler at its time limit, and report it if it keeps running."""
        message = job.message
        limit = message.attempt_timeout.total_seconds() if message.attempt_timeout else math.inf
        await asyncio.sleep(message._arrived + limit - time.monotonic())
        job.time_out()
        if message._timed_out:
            await asyncio.sleep(min(limit, _STUCK_SECONDS))
            text = "the handler keeps running after its time limit, and still occupies a concurrency slot"
            await self._tasks.finish(self._report(FlotillaError(text, "HANDLER_STUCK"), message))

    async def _invoke(self, job: _Job) -> BaseException | None:
        """Run the handler, and return its error."""
        scope = self._scope(job.message)
        if isinstance(handler := self._options.handler, Threaded):  # a thread cannot be cancelled, so it needs no task
            try:
                await handler.within(scope, job.message)
            except Exception as error:
                return error
            return None
        handling = job.handling = self._tasks.spawn(invoke_within(scope, handler, job.message))
        handling.add_done_callback(ignore_exception)
        await first(handling)
        return InterruptedError("the handler was cancelled") if handling.cancelled() else handling.exception()

    async def _delay(self, deliveries: int) -> float:
        try:
            delay = await invoke(self._options.backoff or handler_backoff, deliveries)
            return min(to_seconds(delay, "backoff"), _DELAY_SECONDS_MAX)
        except Exception:
            log.exception("the backoff function of %r failed", self)
            return handler_backoff(deliveries)

    async def _report(self, error: Exception, message: AsyncMessage) -> None:
        if self._options.on_error is None:
            log.error("failed to process %r", message, exc_info=error)
        else:
            await notify(self._options.on_error, error, message)

    async def _renew(self) -> None:
        """Extend the visibility timeout of held messages, and cancel the handlers of lost messages."""
        interval = min(self._options.visibility / 3, _JOB_HEARTBEAT_SECONDS)
        asked = renewed_all = time.monotonic()
        while True:
            await first(self._renew_now, timeout=asked + interval - time.monotonic())
            urgent, self._renew_now = self._renew_now.done(), signal()
            asked = time.monotonic()
            jobs = [job for job in self._jobs if not (job.stale or job.message._settled or job.message._timed_out)]
            if urgent or asked + interval - renewed_all >= self._options.visibility / 3:
                renewed_all = asked
            else:
                jobs = [job for job in jobs if job.message.tracked]
            for at in range(0, len(jobs), RECEIVED_MAX):
                with contextlib.suppress(Exception):  # the expiry timer cancels their handlers
                    await self._extend(jobs[at:at + RECEIVED_MAX], interval)

    async def _extend(self, jobs: list[_Job], timeout: float) -> None:
        asked = time.monotonic()
        receipts = [job.message.receipt for job in jobs]
        request = {"queue": self._queue, "receipts": receipts, "visibility": self._visibility}
        unsent = [job.message._unsent_progress for job in jobs]
        progress = {"progress": [one or b"" for one in unsent]} if any(unsent) else {}
        caller = self._caller.within(max(timeout, 1))
        response = await caller.write("QueueService/ExtendMessages", {**request, **progress})
        for job, result, sent in zip(jobs, response["results"], unsent):
            if sent is not None:
                job.message._unsent_progress = None  # the handler sends its next report itself
            if job not in self._jobs:
                continue
            if "error" not in result:
                self._keep(job, asked + self._options.visibility - time.monotonic())
            elif isinstance(error_of_result(result["error"]), LostError):
                # The handler may have acknowledged the message itself, and may still be waiting for the response.
                job.stale = True
                job.message._stale = job.message.tracked
                job.explain_stale()
                self._keep(job, min(timeout, 1))

    async def _finish(self) -> None:
        fire(self._stopping)
        if self._holding is not None:
            self._holding.cancel()
        self._held()
        if not self._jobs:
            return
        done = asyncio.gather(*self._jobs.values(), return_exceptions=True)
        await first(done, self._tasks.closing, timeout=self._options.grace)
        fire(self._grace_over)
        for job in self._jobs:
            job.interrupt()
        await first(done)


async def wait_for_messages(caller: Caller, queue: str, retries: RetryLoop) -> None:
    """Wait until a message may be available. Unlike a receive, this is safe to cancel."""
    await caller.wait_for("QueueService/AwaitMessages", {"queue": queue}, lambda result: result.get("ready"), retries)


def _time_limit_error(message: AsyncMessage, error: BaseException | None) -> FlotillaError:
    text = f"the attempt exceeded the queue's time limit of {message.attempt_timeout}"
    failure = FlotillaError(text, "ATTEMPT_TIMED_OUT")
    failure.__cause__ = None if isinstance(error, _EFFECTS_OF_STOPPING) else error
    return failure


def _describe(error: BaseException) -> str:
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:
        return type(error).__name__
