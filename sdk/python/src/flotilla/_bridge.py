"""Runs the asyncio client for blocking callers.

One daemon thread for each process runs an event loop, and all of the client's logic runs there. A blocking call hands
a coroutine to that loop and waits. Functions of the program never run on the loop: each gets threads of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import queue
import selectors
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, TypeVar

from ._handles import AsyncHeld, AsyncRunning, AsyncStream
from ._tasks import disregard, fire, signal

T = TypeVar("T")

_facades: dict[type[Any], type[Facade]] = {}
# By process id. A forked child starts a loop of its own. It keeps its parent's, so that nothing in that is finalized.
_loops: dict[int, _Loop] = {}


class Facade:
    """The base of the blocking classes. Each wraps an object of its asyncio twin."""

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
    """Run a generator of the program on the caller's thread, where it may block."""
    return values if isinstance(values, (str, bytes)) else list(values)


class _Loop:
    def __init__(self) -> None:
        # A forked child would share an epoll or kqueue object with its parent. poll has no state in the kernel.
        selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        self.loop = asyncio.SelectorEventLoop(selector)
        self.thread = threading.Thread(target=self._run, name="flotilla", daemon=True)
        self.tasks: set[asyncio.Task[Any]] = set()

    def _run(self) -> None:
        while True:
            with contextlib.suppress(SystemExit, KeyboardInterrupt):  # these have reached their task's caller too
                self.loop.run_forever()


def _loop() -> _Loop:
    pid = os.getpid()
    if pid not in _loops:
        # This takes no lock, because a signal handler or a fork may come at any moment.
        new = _Loop()
        if _loops.setdefault(pid, new) is new:
            new.thread.start()
        else:
            new.loop.close()
    return _loops[pid]


class _Call:
    """A coroutine that a thread waits for."""

    def __init__(self, host: _Loop, work: Coroutine[Any, Any, Any]) -> None:
        self.done = threading.Lock()
        self.done.acquire()
        self.task: asyncio.Task[Any] | None = None
        self._host = host
        self._work = work

    def start(self) -> None:
        self.task = self._spawn(self._work)
        self.task.add_done_callback(lambda _: self.done.release())

    def abandon(self) -> None:
        """Cancel the call. If it has opened something already, such as a lock, close that."""
        if self.task is None:
            self._work.close()
        elif not self.task.cancel() and not self.task.cancelled() and self.task.exception() is None:
            if isinstance(opened := self.task.result(), (AsyncHeld, AsyncRunning, AsyncStream)):
                self._spawn(opened.__aexit__(None, None, None))

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = self._host.loop.create_task(work)
        self._host.tasks.add(task)
        task.add_done_callback(self._host.tasks.discard)
        task.add_done_callback(disregard)
        return task


def run(work: Coroutine[Any, Any, Any]) -> Any:
    """Return the result of a coroutine. An exception in the waiting thread, such as KeyboardInterrupt, cancels it."""
    host = _loop()
    if threading.get_ident() == host.thread.ident:
        work.close()
        raise RuntimeError("a blocking call on the client's own thread would never return")
    call = _Call(host, work)
    try:
        host.loop.call_soon_threadsafe(call.start)
        # Python runs signal handlers between waits, also for a signal that has arrived at another thread.
        while not call.done.acquire(timeout=0.5):
            pass
    except BaseException:
        host.loop.call_soon_threadsafe(call.abandon)
        raise
    assert call.task is not None
    return wrap(call.task.result())


def step(iterator: AsyncIterator[T]) -> Any:
    async def advance() -> list[T]:
        async for item in iterator:
            return [item]
        return []

    for item in run(advance()):
        return item
    raise StopIteration


def iterate(iterator: AsyncIterator[T]) -> Iterator[T]:
    while True:
        try:
            item = step(iterator)
        except StopIteration:
            return
        yield item


def threaded(function: Any) -> Any:
    """Return a coroutine function that calls a function of the program on another thread."""
    if inspect.iscoroutinefunction(function):
        raise TypeError(f"{function!r} is a coroutine function: use flotilla.AsyncClient")
    return _Threads(function) if callable(function) else function


class _Threads:
    """Calls one function. It has as many threads as calls have run at the same time, and they end with it."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._idle: list[queue.SimpleQueue[Callable[[], None] | None]] = []
        weakref.finalize(self, _dismiss, self._idle)

    async def __call__(self, *args: Any) -> Any:
        loop = asyncio.get_running_loop()
        done = signal()
        outcome: list[Any] = [None, None]
        function = self._function

        def call() -> None:
            try:
                outcome[0] = function(*map(wrap, args))
                if inspect.iscoroutine(outcome[0]):
                    outcome[0].close()
                    raise TypeError(f"{function!r} has returned a coroutine: use flotilla.AsyncClient")
            except BaseException as error:
                outcome[1] = error
            loop.call_soon_threadsafe(fire, done)

        if self._idle:
            inbox = self._idle.pop()
        else:
            inbox = queue.SimpleQueue()
            threading.Thread(target=_serve, args=(inbox,), name="flotilla-handler", daemon=True).start()
        inbox.put(call)
        cancelled = False
        while not done.done():
            # A thread cannot be cancelled, and nothing may be given back while it still works on it.
            try:
                await asyncio.wait([done])
            except asyncio.CancelledError:
                cancelled = True
        self._idle.append(inbox)
        result, error = outcome
        if cancelled and not any(hasattr(arg, "cancelled") for arg in args):
            raise asyncio.CancelledError  # the function had no way to know
        if isinstance(error, Exception):
            raise error
        if error is not None:
            raise RuntimeError(f"the function has raised {error!r}") from error
        return result


def _serve(inbox: queue.SimpleQueue[Callable[[], None] | None]) -> None:
    while (call := inbox.get()) is not None:
        call()
        del call


def _dismiss(idle: list[queue.SimpleQueue[Callable[[], None] | None]]) -> None:
    for inbox in idle:
        inbox.put(None)
