"""Sends the calls of a busy blocking client from their own threads, which saves two thread switches per call.

This covers only the common case: a first attempt, on an open connection, with a quick response. In every other case,
the call continues on the event loop, which handles timeouts, retries and failover. A request that is already in flight
keeps running, and becomes the call's first attempt there.

A thread that finds a free connection leads: it also sends the calls of the threads that are waiting for one. The main
thread sends only its own call, because signal handlers can interrupt or suspend it. For the same reason, there are no
locks. A thread owns a connection or a call once it has removed it from its container.
"""

from __future__ import annotations

import contextlib
import queue
import threading
import time
import types
from collections.abc import Callable, Generator
from typing import TypeVar

from ._batch import CALLS_MAX, Call, Outcome, outcomes_of, request_of
from ._connection import CONNECT_SECONDS, failure_of
from ._errors import FlotillaError, UnavailableError, timed_out
from ._http import IDLE_SECONDS, Http
from ._tasks import Tasks, fire, first, ignore_exception, signal
from ._thread_connection import ThreadConnection
from ._wire import Json

F = TypeVar("F", bound=Callable[..., object])

_CONNECTIONS_MAX = 4
# Two requests keep a nearby server busy, and more would only make the batches smaller. A distant server gets more.
_LEADERS_NEARBY, _NEARBY_SECONDS = 2, 0.003
_MISSES_TO_CONNECT = 32  # a client with fewer calls is better off without a further connection
_PATIENCE_SECONDS = 0.1  # how long a call stays on its own thread
_BYTES_MAX = 32 << 10  # of a call, and of a full batch, so that sending does not have to wait for the server


class _Thread(threading.local):
    is_caller = False
    """Whether a blocking call is running its coroutine on this thread, outside the event loop."""


this_thread = _Thread()


def any_thread(method: F) -> F:
    """Mark a method that the blocking client starts on the caller's thread. generate.py reads this.

    Until it has awaited `to_loop`, it must use nothing of the event loop, and await only a Caller's `read`, `write` and
    `call` methods.
    """
    return method


@types.coroutine
def to_loop() -> Generator[None, None, None]:
    """Continue on the event loop. On a caller's thread, this suspends the coroutine, and the bridge resumes it."""
    if this_thread.is_caller:
        yield


class DirectCall(Call):
    """An attempt that began on the caller's thread."""

    __slots__ = ("namespace", "done", "outcome", "wakes", "on_done")

    def __init__(self, namespace: str, rpc: str, body: str, parent: str, deadline: float) -> None:
        super().__init__(rpc, body, parent, deadline)
        self.namespace = namespace
        self.done = False
        self.outcome: Outcome = None
        self.wakes: queue.SimpleQueue[None] = queue.SimpleQueue()
        self.on_done: Callable[[], object] | None = None

    def complete(self, outcome: Outcome) -> None:
        self.outcome, self.done = outcome, True
        self.wakes.put(None)
        if self.on_done is not None:
            self.on_done()


class Direct:
    """The blocking connections to one server."""

    def __init__(self, http: Http, tasks: Tasks) -> None:
        self._http = http
        self._tasks = tasks
        self._connections: set[ThreadConnection] = set()
        self._idle: list[ThreadConnection] = []
        self._leaders: dict[DirectCall, str] = {}  # with their namespaces
        self._waiting: dict[DirectCall, bool] = {}
        self._led_at = 0.0
        self._connecting = False
        self._misses, self._missed_at = 0, 0.0
        http.on_close_idle = self._close_idle

    def send(self, namespace: str, rpc: str, body: str, parent: str, timeout: float) -> DirectCall | None:
        """Try a call on the caller's thread, and return it, even if it is not done yet. None means it was not sent."""
        if len(body) > _BYTES_MAX:
            return None
        now = time.monotonic()
        call, until = DirectCall(namespace, rpc, body, parent, now + timeout), now + min(_PATIENCE_SECONDS, timeout / 2)
        try:
            self._waiting[call] = True
            while not call.done and now < until:
                if call in self._waiting and not self._gathers(call, now) and not self._lead(call, now, until):
                    self._miss(now)
                    if call in self._waiting and not self._can_follow(call):
                        break
                if not call.done:
                    with contextlib.suppress(queue.Empty):
                        call.wakes.get(timeout=max(until - time.monotonic(), 0))
                    now = time.monotonic()
        finally:
            if unsent := self._waiting.pop(call, False):
                self._wake_next(namespace)
        return None if unsent else call

    async def outcome(self, call: DirectCall, timeout: float) -> Json | None:
        """Wait on the event loop for a call that was sent. None means that it must be sent again."""
        done = signal()
        call.on_done = lambda: self._tasks.loop.call_soon_threadsafe(fire, done)
        if not call.done:
            await first(done, self._tasks.closing, timeout=timeout)
        outcome = call.outcome if call.done else timed_out(sent=True)
        if not isinstance(outcome, Exception):
            return outcome
        self._tasks.check()
        if isinstance(outcome, UnavailableError) and outcome.reason in ("UNREACHABLE", "TIMEOUT"):
            self._http.close_idle()  # they may be as dead as this one
        raise self._http.note_rejection(outcome) if isinstance(outcome, FlotillaError) else outcome

    def _can_follow(self, call: DirectCall) -> bool:
        return call.batchable and call.namespace in self._leaders.copy().values()

    def _gathers(self, call: DirectCall, now: float) -> bool:
        """Whether a call should wait for the next batch, even if a connection is free."""
        return len(self._leaders) >= _LEADERS_NEARBY and now - self._led_at < _NEARBY_SECONDS and self._can_follow(call)

    def _lead(self, call: DirectCall, now: float, until: float) -> bool:
        """Send a call and those that wait with it. Return False if no connection is free."""
        try:
            connection = self._idle.pop()
        except IndexError:
            return False
        try:
            self._leaders[call], self._led_at = call.namespace, now
            if not connection.usable:
                connection.close()
                call.wakes.put(None)  # to try again
            elif self._waiting.pop(call, False):
                self._exchange(connection, self._batch_with(call), until)
            else:
                self._release(connection)
        finally:
            self._leaders.pop(call, None)
            self._wake_next(call.namespace)
        return True

    def _batch_with(self, call: DirectCall) -> list[DirectCall]:
        calls, size = [call], len(call.body)
        if self._waiting and call.batchable and threading.get_ident() != threading.main_thread().ident:
            for other in self._waiting.copy():
                if len(calls) == CALLS_MAX or size >= _BYTES_MAX:
                    break
                if other.batchable and other.namespace == call.namespace and self._waiting.pop(other, False):
                    calls.append(other)
                    size += len(other.body)
        return calls

    def _wake_next(self, namespace: str) -> None:
        for call in self._waiting.copy():
            if call.batchable and call.namespace == namespace:
                call.wakes.put(None)
                return

    def _exchange(self, connection: ThreadConnection, calls: list[DirectCall], until: float) -> None:
        request, loop = request_of(calls), self._tasks.loop
        try:
            connection.send(request)
            responded = connection.responds(until - time.monotonic())
        except BaseException as error:
            self._fail(connection, calls, error)
            return
        if responded:
            self._receive(connection, calls, request)
        else:
            loop.call_soon_threadsafe(loop.run_in_executor, None, self._receive_late, connection, calls, request)

    def _receive_late(self, connection: ThreadConnection, calls: list[DirectCall], request: Call) -> None:
        if connection.responds(request.deadline - time.monotonic()):
            self._receive(connection, calls, request)
        else:
            self._fail(connection, calls, timed_out(sent=True))

    def _receive(self, connection: ThreadConnection, calls: list[DirectCall], request: Call) -> None:
        try:
            outcomes = outcomes_of(calls, connection.receive(request))
        except FlotillaError as error:
            outcomes = outcomes_of(calls, error)
        except BaseException as error:
            self._fail(connection, calls, error)
            return
        self._release(connection)
        for call, outcome in zip(calls, outcomes):
            call.complete(outcome)

    def _fail(self, connection: ThreadConnection, calls: list[DirectCall], error: BaseException) -> None:
        """End a request. An error that is not about the request, such as KeyboardInterrupt, is raised again."""
        connection.close()
        failure = error if isinstance(error, FlotillaError) else failure_of(InterruptedError(repr(error)), sent=True)
        for call, outcome in zip(calls, outcomes_of(calls, failure)):
            call.complete(outcome)
        if failure is not error:
            raise error

    def _release(self, connection: ThreadConnection) -> None:
        if connection.ended or self._http.crowded:
            connection.close()
            return
        self._idle.append(connection)
        if connection.ended:  # the client was closed meanwhile
            self._close_idle()

    def _close_idle(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()

    def _miss(self, now: float) -> None:
        """Count a call that has found no free connection, and open one if that happens often."""
        self._misses = self._misses + 1 if now - self._missed_at < IDLE_SECONDS else 1
        self._missed_at = now
        if self._misses >= _MISSES_TO_CONNECT:
            self._misses = 0
            if self._may_connect():
                self._tasks.loop.call_soon_threadsafe(self._connect)

    def _may_connect(self) -> bool:
        if self._connecting or self._http.crowded or self._tasks.closing.done():
            return False
        return sum(not connection.ended for connection in self._connections.copy()) < _CONNECTIONS_MAX

    def _connect(self) -> None:
        if self._may_connect():
            self._connecting = True
            self._tasks.spawn(self._keep()).add_done_callback(ignore_exception)  # calls on the loop report problems

    async def _keep(self) -> None:
        """Open a connection in the background, and close it once it is unused or the client is closed."""
        opening = self._tasks.loop.run_in_executor(None, self._open)
        await first(opening, self._tasks.closing)
        self._connecting = False
        if not opening.done():
            return
        self._connections.add(connection := opening.result())
        try:
            self._release(connection)
            # The margin covers an attempt that is still running.
            while not connection.ended and (left := connection.used_at + 2 * IDLE_SECONDS - time.monotonic()) > 0:
                await self._tasks.sleep(min(left, IDLE_SECONDS))
        finally:
            self._connections.remove(connection)
            connection.interrupt()
            with contextlib.suppress(ValueError):
                self._idle.remove(connection)
                connection.close()

    def _open(self) -> ThreadConnection:
        """Return a connection that has served a request, so that the server has accepted it within its limits."""
        connection = ThreadConnection(self._http)
        try:
            connection.send(probe := Call("KVService/Batch", "{}", "", time.monotonic() + CONNECT_SECONDS))
            connection.receive(probe)
            self._tasks.check()
        except BaseException:
            connection.close()
            raise
        return connection
