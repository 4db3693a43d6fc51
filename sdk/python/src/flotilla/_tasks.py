"""asyncio helpers, and tracking of a client's background tasks."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import random
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from typing import Any, TypeAlias, TypeVar

from ._errors import closed

T = TypeVar("T")
Signal: TypeAlias = "asyncio.Future[None]"
"""A one-time event. Unlike an asyncio.Event, it can be passed to asyncio.wait."""
Scope: TypeAlias = Callable[[], AbstractContextManager[object]]

log = logging.getLogger("flotilla")


class Interrupted(Exception):
    """Raised by `until` when it cancels the work."""


class Threaded:
    """An application callback that runs on another thread."""

    def start(self, scope: Scope, finished: Callable[[Any, Exception | None], None], *args: Any) -> None:
        """Call the callback inside a context manager that is entered on its thread.

        `finished` then gets its result and its error, on the event loop.
        """
        raise NotImplementedError

    async def within(self, scope: Scope, *args: Any) -> Any:
        """Like `start`, but return the result."""
        raise NotImplementedError


def signal() -> Signal:
    return asyncio.get_running_loop().create_future()


def fire(event: Signal) -> None:
    if not event.done():
        event.set_result(None)


async def first(*futures: asyncio.Future[Any], timeout: float | None = None) -> None:
    """Wait until any future is done or the timeout expires, without cancelling the futures."""
    for future in futures:
        if future.done():
            return
    loop = asyncio.get_running_loop()
    woken = loop.create_future()

    def wake(_: object) -> None:
        fire(woken)

    timer = None if timeout is None else loop.call_later(timeout, wake, None)
    for future in futures:
        future.add_done_callback(wake)
    try:
        await woken
    finally:
        if timer is not None:
            timer.cancel()
        for future in futures:
            future.remove_done_callback(wake)


async def until(work: Coroutine[Any, Any, T], *ends: asyncio.Future[Any], timeout: float | None = None) -> T:
    """Return the work's result. Cancel it and raise Interrupted on a timeout, or if one of `ends` is done first."""
    task = asyncio.create_task(work)
    task.add_done_callback(ignore_exception)
    try:
        await first(task, *ends, timeout=timeout)
        if task.done():
            return task.result()
        raise Interrupted
    finally:
        task.cancel()


def ignore_exception(future: asyncio.Future[Any]) -> None:
    """Prevent asyncio from logging an exception that is never retrieved."""
    if not future.cancelled():
        future.exception()


async def invoke(function: Callable[..., Any], *args: Any) -> Any:
    """Call an application callback, which can be a regular function or a coroutine function."""
    result = function(*args)
    return await result if inspect.isawaitable(result) else result


async def invoke_within(scope: Scope, function: Callable[..., Any], *args: Any) -> Any:
    """Like `invoke`, but inside a context manager."""
    if isinstance(function, Threaded):
        return await function.within(scope, *args)
    with scope():
        return await invoke(function, *args)


async def notify(function: Callable[..., Any], *args: Any) -> None:
    """Call an application callback, and log any exception instead of raising it."""
    try:
        await invoke(function, *args)
    except Exception:
        log.exception("a callback failed")


def exponential(initial: float, most: float, n: int) -> float:
    """Return the delay that follows n earlier delays, which double from the initial delay up to a maximum."""
    return min(initial * 2.0 ** min(n, 64), most)


def backoff(failures: int, most: float = 1) -> float:
    """Return an exponential backoff delay with full jitter, which spreads out simultaneous retries."""
    return random.uniform(0, exponential(0.01, most, failures - 1))


def handler_backoff(failures: int) -> float:
    """Return the delay before a failed handler is retried: about one second, doubling up to five minutes."""
    return random.uniform(0.5, 1) * exponential(1, 300, failures - 1)


class Slots:
    """A semaphore with a timeout that never loses a slot to a cancellation."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: OrderedDict[Signal, None] = OrderedDict()

    async def take(self, timeout: float | None) -> bool:
        if self._free:
            self._free -= 1
            return True
        waiter = signal()
        self._waiting[waiter] = None
        try:
            await first(waiter, timeout=timeout)
        except BaseException:
            if waiter.done():
                self.give()
            raise
        finally:
            self._waiting.pop(waiter, None)
        return waiter.done()

    def give(self) -> None:
        if self._waiting:
            fire(self._waiting.popitem(last=False)[0])
        else:
            self._free += 1


class Tasks:
    """The background tasks of one client on one event loop. Each task exits once `closing` is done."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.closing = signal()
        self._pid = os.getpid()
        self._running: set[asyncio.Task[Any]] = set()

    @property
    def forked(self) -> bool:
        """Whether the tasks belong to the parent of this forked process."""
        return self._pid != os.getpid()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = self.loop.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Run work that must complete even if the caller is cancelled, such as releasing a lock."""
        task = self.spawn(work)
        task.add_done_callback(ignore_exception)
        await first(task)
        return task.result()

    def check(self) -> None:
        if self.closing.done():
            raise closed()

    async def sleep(self, seconds: float) -> None:
        await first(self.closing, timeout=seconds)
        self.check()

    async def join(self, timeout: float) -> None:
        end = self.loop.time() + timeout
        while (others := self._running - {asyncio.current_task()}) and (left := end - self.loop.time()) > 0:
            await asyncio.wait(others, timeout=left)
