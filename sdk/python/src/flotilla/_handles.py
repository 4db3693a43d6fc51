"""The base classes for held resources, background operations and streams."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Iterable
from types import TracebackType
from typing import Any, Generic, ParamSpec, TypeVar

from ._calls import Caller
from ._errors import ClosedError, FlotillaError, LostError, closed, copy_of, timed_out
from ._tasks import Signal, Tasks, fire, first, ignore_exception, log, signal
from ._wire import Duration, to_seconds

T = TypeVar("T")
Item = TypeVar("Item")
P = ParamSpec("P")


class Opening(Coroutine[Any, Any, T]):
    """A coroutine whose result must be closed. Use it with `await`, `async with` or, for streams, `async for`."""

    def __init__(self, opening: Coroutine[Any, Any, T]) -> None:
        self._opening = opening
        self._opened: Any = None

    def __await__(self) -> Generator[Any, None, T]:
        return self._opening.__await__()

    def send(self, value: Any) -> Any:
        return self._opening.send(value)

    def throw(self, *error: Any) -> Any:
        return self._opening.throw(*error)

    def close(self) -> None:
        self._opening.close()

    async def __aenter__(self) -> T:
        self._opened = opened = await self._opening
        return opened

    async def __aexit__(self, *error: Any) -> None:
        await self._opened.__aexit__(*error)

    async def __aiter__(self: Opening[AsyncStream[Item]]) -> AsyncIterator[Item]:
        async with self as stream:
            async for item in stream:
                yield item


def opens(method: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Opening[T]]:
    @functools.wraps(method)
    def opening(*args: P.args, **kwargs: P.kwargs) -> Opening[T]:
        return Opening(method(*args, **kwargs))

    return opening


class Paged(AsyncIterator[T]):
    """Iterates over the items of pages. The blocking client takes a whole page at a time instead."""

    def __init__(self, pages: AsyncGenerator[Iterable[T], None]) -> None:
        self.pages = pages
        self._items = iter(list[T]())

    async def __anext__(self) -> T:
        while True:
            for item in self._items:
                return item
            self._items = iter(await anext(self.pages))

    async def aclose(self) -> None:
        self._items = iter(())
        await self.pages.aclose()


def inherited() -> ClosedError:
    return ClosedError("this object was created before the process forked: create it again in this process", "CLOSED")


def limit_of(timeout: Duration | None) -> float | None:
    return None if timeout is None else to_seconds(timeout, "timeout")


class AsyncHeld:
    """A resource that the client keeps alive until it is released or lost.

    Leaving its `with` block releases it. If it was lost inside the block, leaving raises the error in `lost`.
    """

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._link = caller.link
        self._tasks = self._link.tasks
        self._ended = signal()
        self._lost: FlotillaError | None = None
        self._released = False

    @property
    def lost(self) -> FlotillaError | None:
        """Why the resource was lost, or None if it is still held or was released."""
        if self._lost is None and not self._released:
            if self._tasks.forked:
                self._lost = inherited()
            elif self._tasks.closing.done():
                self._lost = closed()
            elif (loss := self._find_loss()) is not None:
                self._lost = loss
        return self._lost

    @property
    def held(self) -> bool:
        """Whether the resource is still held. This checks the clock, so it is accurate after a long pause."""
        return self.lost is None and not self._released

    def check(self) -> None:
        """Raise an exception if the resource is no longer held."""
        if (lost := self.lost) is not None:
            raise copy_of(lost)
        if self._released:
            raise LostError("the resource has been released", "LEASE_NOT_FOUND")

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Wait until the resource is lost or released. Return False if the timeout expires first."""
        if self.held:
            await first(self._ended, self._tasks.closing, timeout=limit_of(timeout))
        return not self.held

    async def release(self) -> None:
        """Release the resource. If the server is unreachable, it expires after its TTL. Further calls do nothing."""
        if self._released or self._tasks.forked or self._tasks.closing.done():
            return
        held = self.held
        self._released = True
        self._end()
        releasing = self._tasks.spawn(self._release(held))
        releasing.add_done_callback(ignore_exception)
        if held:  # otherwise the server is probably unreachable, so do not wait
            await first(releasing)
            releasing.result()

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            await self.release()
        except FlotillaError as failure:
            log.warning("%r could not be released, and will expire with its lease: %s", self, failure)
        if error is None and (lost := self.lost) is not None:
            raise copy_of(lost)

    def _end(self, loss: FlotillaError | None = None) -> None:
        if self._lost is None and not self._released:
            self._lost = loss
        fire(self._ended)

    def _find_loss(self) -> FlotillaError | None:
        """Return a loss that the event loop may not have noticed yet. Any thread may call this."""
        return None

    async def _release(self, held: bool) -> None:
        raise NotImplementedError


class AsyncRunning:
    """A background operation that continues across outages, until it is closed or fails permanently."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._link = caller.link
        self._tasks = self._link.tasks
        self._stopping = signal()
        self._ended = signal()
        self._error: Exception | None = None

    def stop(self) -> None:
        """Request a stop without waiting. This is safe to call from any thread, handler or signal handler."""
        call_soon(self._tasks, fire, self._stopping)

    async def wait(self, timeout: Duration | None = None) -> bool:
        """Wait until the operation stops, and raise its error if it failed. Return False on a timeout."""
        if self._tasks.forked:
            raise inherited()
        await first(self._ended, timeout=limit_of(timeout))
        if self._error is not None:
            raise copy_of(self._error) if isinstance(self._error, FlotillaError) else self._error
        return self._ended.done()

    async def close(self) -> None:
        """Stop the operation and wait for it to finish. Its own handlers must call `stop` instead."""
        if not self._tasks.forked:
            fire(self._stopping)
            await first(self._ended)

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()
        if error is None and not self._tasks.forked:
            await self.wait()

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.spawn(work).add_done_callback(self._finished)

    def _finished(self, task: asyncio.Task[None]) -> None:
        error = closed() if task.cancelled() else task.exception()
        if isinstance(error, Exception):
            self._error = error
            if not isinstance(error, ClosedError):
                log.error("%r stopped with an error: %s", self, error)
        fire(self._ended)


def call_soon(tasks: Tasks, function: Callable[..., object], *args: object) -> None:
    """Schedule a function on the event loop, unless the loop is gone."""
    if not tasks.forked:
        with contextlib.suppress(RuntimeError):
            tasks.loop.call_soon_threadsafe(function, *args)


class Feed(Generic[T]):
    """Passes items from the fetching task to a stream. It buffers one response at a time."""

    def __init__(self) -> None:
        self.items: deque[T] = deque()
        self.begun = signal()
        self.filled = signal()
        self.emptied = signal()
        self.failure: FlotillaError | None = None  # the latest error that was retried

    async def extend(self, items: Iterable[T]) -> None:
        """Add items, and wait until they have been read."""
        self.items.extend(items)
        self._announce()
        while self.items:
            self.emptied = signal()
            await self.emptied

    def replace(self, item: T) -> None:
        """Replace any unread state with a newer state."""
        self.items.clear()
        self.items.append(item)
        self._announce()

    def _announce(self) -> None:
        fire(self.begun)
        filled, self.filled = self.filled, signal()
        fire(filled)


class AsyncStream(Generic[T]):
    """An iterator that resumes after outages. It stops when it is closed or garbage collected."""

    def __init__(self, tasks: Tasks, feed: Feed[T], fetching: asyncio.Task[None]) -> None:
        self._tasks = tasks
        self._feed = feed
        self._fetching = fetching
        self._closed = False

    def __aiter__(self: Item) -> Item:
        return self

    async def __anext__(self) -> T:
        if not await self._wait(None):
            raise StopAsyncIteration
        return self._take()

    async def poll(self, timeout: Duration) -> T | None:
        """Return the next item, or None if the timeout expires or the stream is closed."""
        return self._take() if await self._wait(limit_of(timeout)) else None

    async def close(self) -> None:
        """Close the stream. Loops over it end without an error, including loops in other tasks or threads."""
        self._closed = True
        if not self._tasks.forked:
            self._fetching.cancel()
            await first(self._fetching)

    async def __aenter__(self: Item) -> Item:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    def __del__(self) -> None:
        if not self._fetching.done():
            call_soon(self._tasks, self._fetching.cancel)

    async def _wait(self, timeout: float | None) -> bool:
        if self._tasks.forked:
            raise inherited()
        deadline = None if timeout is None else self._tasks.loop.time() + timeout
        while not self._closed:
            self._tasks.check()
            if self._feed.items:
                return True
            if self._fetching.done():
                raise _error_of(self._fetching)
            left = None if deadline is None else deadline - self._tasks.loop.time()
            if left is not None and left <= 0:
                break
            await first(self._feed.filled, self._fetching, timeout=left)
        return False

    def _take(self) -> T:
        item = self._feed.items.popleft()
        if not self._feed.items:
            fire(self._feed.emptied)
        return item


async def open_stream(caller: Caller, fetch: Callable[[Feed[T]], Coroutine[Any, Any, None]]) -> AsyncStream[T]:
    """Start a stream, and return it after the first response. `fetch` runs until it is cancelled or fails."""
    tasks = caller.link.tasks
    feed: Feed[T] = Feed()
    fetching = tasks.spawn(fetch(feed))
    fetching.add_done_callback(ignore_exception)
    _cancel_on(tasks.closing, fetching)
    try:
        await first(feed.begun, fetching, timeout=caller.timeout)
    except BaseException:
        fetching.cancel()
        raise
    if feed.begun.done():
        return AsyncStream(tasks, feed, fetching)
    if fetching.done():
        raise _error_of(fetching)
    fetching.cancel()
    raise feed.failure or caller.shared.state.error or timed_out(sent=False)


def _cancel_on(end: Signal, task: asyncio.Task[None]) -> None:
    def cancel(_: Signal) -> None:
        task.cancel()

    end.add_done_callback(cancel)
    task.add_done_callback(lambda _: end.remove_done_callback(cancel))


def _error_of(fetching: asyncio.Task[None]) -> BaseException:
    error = None if fetching.cancelled() else fetching.exception()
    return copy_of(error) if isinstance(error, FlotillaError) else error or closed()
