"""Small tools for asyncio, and the owner of a client's background tasks."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import random
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from typing import Any, TypeAlias, TypeVar

from ._errors import closed

T = TypeVar("T")
Signal: TypeAlias = "asyncio.Future[None]"
"""Something that happens once. Unlike an asyncio.Event it can be passed to asyncio.wait."""

log = logging.getLogger("flotilla")


class Interrupted(Exception):
    """`until` has given up the work."""


def signal() -> Signal:
    return asyncio.get_running_loop().create_future()


def fire(event: Signal) -> None:
    if not event.done():
        event.set_result(None)


async def first(*futures: asyncio.Future[Any], timeout: float | None = None) -> None:
    """Wait until one of the futures is done, or the time is over. None of them is cancelled."""
    if not any(future.done() for future in futures):
        await asyncio.wait(futures, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)


async def until(work: Coroutine[Any, Any, T], *ends: asyncio.Future[Any], timeout: float | None = None) -> T:
    """Return the result of the work. Cancel it and raise Interrupted if an end comes first, or the time is over."""
    task = asyncio.create_task(work)
    task.add_done_callback(disregard)
    try:
        await first(task, *ends, timeout=timeout)
        if task.done():
            return task.result()
        raise Interrupted
    finally:
        task.cancel()


def disregard(future: asyncio.Future[Any]) -> None:
    """Keep asyncio from logging an exception that nobody may ask for."""
    if not future.cancelled():
        future.exception()


async def invoke(function: Callable[..., Any], *args: Any) -> Any:
    """Call a function of the program, which may or may not be a coroutine function."""
    result = function(*args)
    return await result if inspect.isawaitable(result) else result


async def notify(function: Callable[..., Any], *args: Any) -> None:
    """Call a function of the program whose failure must not stop the client."""
    try:
        await invoke(function, *args)
    except Exception:
        log.exception("a callback has failed")


def backoff(failures: int, most: float = 1) -> float:
    """Return a random pause below a bound that doubles, so that clients that failed together come back apart."""
    return random.uniform(0, min(0.01 * 2.0 ** min(failures - 1, 20), most))


def rest(failures: int) -> float:
    """Return how long failed work rests: about a second at first, and at most five minutes."""
    return random.uniform(0.5, 1) * min(2.0 ** min(failures - 1, 10), 300)


class Slots:
    """A semaphore with a timeout that never loses a slot to a cancellation."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: OrderedDict[Signal, None] = OrderedDict()

    async def take(self, timeout: float | None) -> bool:
        if self._free:
            self._free -= 1
            return True
        turn = signal()
        self._waiting[turn] = None
        try:
            await first(turn, timeout=timeout)
        except BaseException:
            if turn.done():
                self.give()
            raise
        finally:
            self._waiting.pop(turn, None)
        return turn.done()

    def give(self) -> None:
        if self._waiting:
            fire(self._waiting.popitem(last=False)[0])
        else:
            self._free += 1


class Tasks:
    """The background tasks of one client on one event loop. Each ends by itself once `closing` is done."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.closing = signal()
        self._pid = os.getpid()
        self._running: set[asyncio.Task[Any]] = set()

    @property
    def forked(self) -> bool:
        """Whether the tasks belong to the process that this one was forked from."""
        return self._pid != os.getpid()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = self.loop.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Do work that has to go on if the caller is cancelled, such as giving a lock back."""
        task = self.spawn(work)
        task.add_done_callback(disregard)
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
