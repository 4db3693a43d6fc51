"""Runs the asyncio client for blocking callers.

The client logic runs on an event loop in one daemon thread per process. A blocking call submits a coroutine to that
loop and waits. Simple calls start on the caller's thread, and usually finish there (see _direct.py). Application
callbacks run on their own threads, never on the loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import os
import select
import selectors
import sys
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, TypeVar, cast

from . import _host
from ._calls import Caller
from ._direct import this_thread
from ._errors import ClosedError
from ._handles import AsyncHeld, AsyncRunning, AsyncStream, Paged
from ._lock import LEAVE_SECONDS, Candidate
from ._pool import Pool
from ._tasks import Scope, Slots, Threaded, fire, first, ignore_exception, log

T = TypeVar("T")

_BLOCKING_CALLS_MAX = 16  # DNS lookups and file operations that run at the same time

_facades: dict[type[Any], type[Facade]] = {}
# Keyed by process ID. A forked child starts its own loop, but keeps its parent's loop to prevent finalization.
_loops: dict[int, _Loop] = {}


class Facade:
    """The base of the blocking classes. Each instance wraps the corresponding asyncio object."""

    __slots__ = ("_inner", "__weakref__")
    _inner: Any

    def __init_subclass__(cls, of: type[Any] | None = None) -> None:
        super().__init_subclass__()
        if of is not None:
            _facades[of] = cls

    def __repr__(self) -> str:
        return repr(self._inner)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Facade) and self._inner is other._inner

    def __hash__(self) -> int:
        return hash(self._inner)


def wrap(value: Any) -> Any:
    """Return the blocking form of a result."""
    if type(value) is list and value and type(value[0]) in _facades:
        return [wrap(item) for item in value]
    kind = _facades.get(type(value))
    if kind is None:
        return value
    facade = object.__new__(kind)
    facade._inner = value
    return facade


def unwrap(value: Any) -> Any:
    return value._inner if isinstance(value, Facade) else value


def listed(values: Any) -> Any:
    """Consume an application's iterable on the calling thread, where it can safely block."""
    return values if isinstance(values, (str, bytes)) else list(values)


class _Loop(asyncio.SelectorEventLoop):
    """The event loop of a process. It uses nothing that gevent replaces, or that stops when the main thread returns."""

    def __init__(self) -> None:
        # A forked child would share an epoll or kqueue object with its parent. poll has no state in the kernel.
        selector: Any = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        if _host.patched("select") and hasattr(select, "poll"):
            selector._selector = _host.original("select", "poll")()  # gevent's poll is tied to the calling thread
        super().__init__(selector)
        self.thread_id: int | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._blocking_calls = Slots(_BLOCKING_CALLS_MAX)
        self._callbacks: deque[Callable[[], None]] = deque()
        self._woken = False

    def serve(self) -> None:
        self.thread_id = _host.thread_id()
        while True:
            with contextlib.suppress(SystemExit, KeyboardInterrupt):  # these have reached their task's caller too
                self.run_forever()

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = self.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(ignore_exception)
        return task

    def call_with_others(self, callback: Callable[[], None]) -> None:
        """Like `call_soon_threadsafe`, but handlers that finish together wake the loop only once."""
        self._callbacks.append(callback)
        if not self._woken:
            self._woken = True
            self.call_soon_threadsafe(self._run_callbacks)

    def _run_callbacks(self) -> None:
        self._woken = False
        for _ in range(len(self._callbacks)):  # a callback that is added meanwhile wakes the loop again
            try:
                self._callbacks.popleft()()
            except Exception:
                log.exception("failed to process the result of a callback")

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        return await self._in_thread(functools.partial(_host.original("socket", "getaddrinfo"), host, port, **options))

    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        """Run a function on a new thread. The default executor accepts no work once the main thread has returned."""
        return self.spawn(self._in_thread(functools.partial(func, *args)))

    async def _in_thread(self, function: Callable[[], T]) -> T:
        outcome: asyncio.Future[T] = self.create_future()
        outcome.add_done_callback(ignore_exception)

        def call() -> None:
            try:
                self.call_soon_threadsafe(outcome.set_result, function())
            except Exception as error:
                self.call_soon_threadsafe(outcome.set_exception, error)

        await self._blocking_calls.take(None)
        outcome.add_done_callback(lambda _: self._blocking_calls.give())
        try:
            _host.Threads().start("flotilla-io", call)
        except RuntimeError:  # Python 3.12 starts no threads during shutdown
            call()
        await first(outcome)
        return outcome.result()


def _loop() -> _Loop:
    pid = os.getpid()
    if pid not in _loops:
        _host.check_threads()
        # This takes no lock, because a signal handler or a fork may come at any moment.
        new = _Loop()
        if _loops.setdefault(pid, new) is not new:
            new.close()
        else:
            try:
                _host.Threads().start("flotilla", new.serve)
            except RuntimeError:
                _loops.pop(pid).close()
                raise
    return _loops[pid]


def _on_loop() -> bool:
    """Report whether this is the loop's thread. The garbage collector can run the application's finalizers there."""
    loop = _loops.get(os.getpid())
    return loop is not None and loop.thread_id == _host.thread_id()


class _Call:
    """A coroutine that a thread waits for."""

    def __init__(self, loop: _Loop, work: Coroutine[Any, Any, Any]) -> None:
        self.done = _host.latch()
        self.task: asyncio.Task[Any] | None = None
        self._loop = loop
        self._work = work

    def start(self) -> None:
        self.task = self._loop.spawn(self._work)
        self.task.add_done_callback(lambda _: self.done.set())

    def abandon(self) -> None:
        """Cancel the call, and close any resource that it has already opened, such as a lock."""
        if self.task is None:
            self._work.close()
        elif not self.task.cancel() and not self.task.cancelled() and self.task.exception() is None:
            if isinstance(opened := self.task.result(), (AsyncHeld, AsyncRunning, AsyncStream)):
                self._loop.spawn(opened.__aexit__(None, None, None))


def run(work: Coroutine[Any, Any, Any]) -> Any:
    """Return the result of a coroutine. An exception in the waiting thread, such as KeyboardInterrupt, cancels it."""
    try:
        if sys.is_finalizing():
            raise ClosedError("the interpreter is shutting down, and has stopped the client's thread", "CLOSED")
        if _on_loop():
            raise RuntimeError("a blocking call on the client's own thread would deadlock")
        loop = _loop()
    except BaseException:
        work.close()
        raise
    call = _Call(loop, work)
    try:
        loop.call_soon_threadsafe(call.start)
        # Python runs signal handlers between waits, also for a signal that has arrived at another thread.
        while not call.done.wait(0.5):
            pass
    except BaseException as error:
        loop.call_soon_threadsafe(call.abandon)
        if isinstance(error, (KeyboardInterrupt, SystemExit)) and call.task is not None and not call.task.done():
            call.done.wait(LEAVE_SECONDS)  # the process is about to exit, and a waiter must first leave its wait queue
        raise
    assert call.task is not None
    return wrap(call.task.result())


def start_here(caller: Caller, work: Coroutine[Any, Any, Any]) -> Any:
    """Like `run`, but stay on this thread until the coroutine needs the event loop."""
    if caller.shared.linked and not (_host.cooperative() or sys.is_finalizing() or _on_loop()):
        was_caller = this_thread.is_caller  # true in a signal handler
        try:
            this_thread.is_caller = True
            work.send(None)
        except StopIteration as returned:
            return wrap(returned.value)
        finally:
            this_thread.is_caller = was_caller
    return run(work)


def clean_up(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine that closes or releases something. Unlike `run`, this is safe in a finalizer."""
    if sys.is_finalizing():
        work.close()  # the loop's thread is gone, and what is still held expires after its TTL
    elif _on_loop():
        _loop().call_soon_threadsafe(_loop().spawn, work)
    else:
        run(work)


def lead(candidate: Candidate, work: Callable[[Any], T]) -> T:
    """Run `Elections.lead` with the work on the calling thread, so that Ctrl-C ends the work before it resigns."""
    _require_blocking(work)
    while True:
        leadership = run(candidate.campaign())
        try:
            result = _checked_result(work, work(leadership))
        except BaseException as error:
            run(candidate.resign(error))
            if not candidate.again:
                raise
        else:
            run(candidate.resign(None))
            if not candidate.again:
                return result


def resumed(inner: Any) -> Any:
    """Return an object that can continue in a forked process, after restarting it there if necessary."""
    if inner._tasks.forked:
        for function in inner._functions():
            if isinstance(function, _Threads):
                function.adopt()
        run(inner._resume())
    return inner


async def _advance(iterator: AsyncIterator[T]) -> list[T]:
    async for item in iterator:
        return [item]
    return []


def step(iterator: AsyncIterator[T]) -> Any:
    for item in run(_advance(iterator)):
        return item
    raise StopIteration


def iterate(caller: Caller, iterator: AsyncIterator[T]) -> Iterator[T]:
    """Iterate over a paginated list. Its generator must meet the conditions of `any_thread`."""
    if isinstance(iterator, Paged):  # a step costs as much as decoding an item
        for page in iterate(caller, iterator.pages):
            yield from page
        return
    while items := start_here(caller, _advance(iterator)):
        yield items[0]


def threaded(function: Any) -> Any:
    """Wrap an application callback in a coroutine function that runs it on another thread."""
    _require_blocking(function)
    return _Threads(function) if callable(function) else function


def _require_blocking(function: object) -> None:
    if inspect.iscoroutinefunction(function):
        raise TypeError(f"{function!r} is a coroutine function: use flotilla.AsyncClient")


def _checked_result(function: object, result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(f"{function!r} returned a coroutine: use flotilla.AsyncClient")
    return result


class _ThreadDone(asyncio.Future[None]):
    """A thread cannot be cancelled, and its message or partition must not be released while it runs.

    A task that awaits this future therefore notices its cancellation only once the future is done.
    """

    def cancel(self, msg: object = None) -> bool:
        return False


class _Threads(Threaded):
    """A thread pool for one callback. It grows to the peak concurrency, and stops when it is garbage collected."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._pid = 0
        self.adopt()

    def adopt(self) -> None:
        """Use the caller's kind of threads. A forked process has none of its parent's."""
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self._pool = Pool(_host.application_threads())
            weakref.finalize(self, self._pool.stop)

    async def __call__(self, *args: Any) -> Any:
        return await self.within(contextlib.nullcontext, *args)

    def start(self, scope: Scope, finished: Callable[[Any, Exception | None], None], *args: Any) -> None:
        loop, function, pool = cast(_Loop, asyncio.get_running_loop()), self._function, self._pool
        result: Any = None
        failure: Exception | None = None

        def call() -> None:
            nonlocal result, failure
            try:
                with scope():
                    result = _checked_result(function, function(*map(wrap, args)))
            except Exception as error:
                failure = error
            except BaseException as error:
                failure = RuntimeError(f"the callback raised {error!r}")
                failure.__cause__ = error
            loop.call_with_others(returned)

        def returned() -> None:
            pool.finished()
            finished(result, failure)

        pool.submit(call)

    async def within(self, scope: Scope, *args: Any) -> Any:
        done = _ThreadDone()
        outcome: list[Any] = []

        def finished(result: Any, error: Exception | None) -> None:
            outcome.extend((result, error))
            fire(done)

        self.start(scope, finished, *args)
        try:
            await done
        except asyncio.CancelledError:
            if not any(hasattr(type(arg), "cancelled") for arg in args):
                raise  # the callback could not observe the cancellation
        result, error = outcome
        if error is not None:
            raise error
        return result
