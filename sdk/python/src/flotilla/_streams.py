"""Multiplexes a client's waits over one stream per server, and its key watches over another."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterator

from ._duplex import Duplex, Unsupported
from ._errors import FlotillaError, InvalidError, UnavailableError, closed, copy_of, timed_out
from ._http import Http
from ._tasks import Interrupted, Signal, Tasks, exponential, fire, first, ignore_exception, signal, until
from ._wire import Json, encode, error_of_result, int_of

_START_SECONDS = 5
_DOUBT_SECONDS = 0.75  # without a response by then, a proxy may be buffering the request
_HEARTBEAT_SECONDS = 10
_OUTCOME_SECONDS = 1  # how long a cancelled receive waits for the server to say whether it was too late
_AVOID_SECONDS_MAX = 60
_BLOCKED_FAILURES = 3  # fewer consecutive failures may be an outage
_MESSAGE_WAITS_MAX = 500
_MESSAGE_BYTES_MAX = 256 << 10
_UNREAD_BYTES_MAX = 1 << 20  # per watch


class NoStream(Exception):
    """The shared stream is not available, so the caller must make a call of its own."""


class Restart(Exception):
    """The wait or watch has ended for a harmless reason, and can be started again immediately."""


class _Inbox:
    """The unread messages of one wait or watch."""

    def __init__(self, member: int) -> None:
        self.member = member
        self.messages: deque[tuple[Json, int]] = deque()  # with their sizes
        self.bytes = 0
        self._error: Exception | None = None
        self.changed = signal()

    def put(self, message: Json, size: int = 0) -> None:
        self.messages.append((message, size))
        self.bytes += size
        fire(self.changed)

    def fail(self, error: Exception) -> None:
        self._error = copy_of(error) if isinstance(error, FlotillaError) else type(error)()
        fire(self.changed)

    async def get(self) -> Json:
        while not self.messages:
            if self._error is not None:
                raise self._error
            self.changed = signal()
            await self.changed
        message, size = self.messages.popleft()
        self.bytes -= size
        return message


class _SharedStream:
    """A stream that is open while it has members, and for a few seconds afterwards.

    `overtaken` returns the signal for a failover from this server, and `connected` is called when a stream starts.
    """

    _RPC: str
    _HEARTBEAT: str  # a request to which the server responds
    _SILENT_BEATS_MAX: int

    def __init__(self, http: Http, tasks: Tasks, overtaken: Callable[[], Signal], connected: Callable[[], None]):
        self._http = http
        self._tasks = tasks
        self._overtaken = overtaken
        self._connected = connected
        self._ids = itertools.count(1)
        self._members: dict[int, _Inbox] = {}
        self._unsent: dict[int, str] = {}  # the requests of new members
        self._canceled: list[int] = []
        self._wake: Signal | None = None  # None while there is no stream
        self._failures = 0  # consecutive streams that never started
        self._avoided_until = 0.0

    @property
    def blocked(self) -> bool:
        """Whether streams have failed so consistently that the server or a proxy must be blocking them."""
        return self._failures >= _BLOCKED_FAILURES

    def available(self) -> bool:
        """Report whether to use the stream. If it has failed, test it again in the background when that is due."""
        if self._failures and time.monotonic() >= self._avoided_until:
            self._open()
        return not self._failures

    def forget_failures(self) -> None:
        """Attribute the failures so far to an outage."""
        self._failures, self._avoided_until = min(self._failures, 1), 0

    @contextlib.contextmanager
    def _join(self, request: Callable[[int], Json]) -> Iterator[_Inbox]:
        self._tasks.check()
        if not self.available():
            raise NoStream
        member = next(self._ids)
        self._unsent[member] = encode(request(member))
        inbox = self._members[member] = _Inbox(member)
        fire(self._open())
        try:
            yield inbox
        finally:
            self._leave(member)

    def _leave(self, member: int) -> None:
        if self._members.pop(member, None) is not None and self._unsent.pop(member, None) is None:
            self._canceled.append(member)
        if self._wake is not None:
            fire(self._wake)

    def _open(self) -> Signal:
        if self._wake is None:
            self._wake = signal()
            self._tasks.spawn(self._run())
        return self._wake

    async def _run(self) -> None:
        duplex, error = Duplex(), None
        try:
            await self._serve(duplex)
        except Exception as failure:
            error = failure
        finally:
            members, self._members, self._unsent, self._canceled, self._wake = self._members, {}, {}, [], None
            duplex.close()
            for inbox in members.values():
                inbox.fail(error or closed())

    async def _serve(self, duplex: Duplex) -> None:
        """Run one stream until it is idle. An exception is passed to its members."""
        heard = [signal()]
        receiving = self._tasks.spawn(self._receive(duplex, heard))
        receiving.add_done_callback(ignore_exception)
        overtaken = self._overtaken()
        try:
            with contextlib.suppress(Interrupted):
                ends = (heard[0], receiving, overtaken, self._tasks.closing)
                await until(self._detect_buffering(), *ends, timeout=_START_SECONDS)
            self._tasks.check()
            if not heard[0].done():
                if overtaken.done():
                    raise Restart
                raise self._not_started(receiving)
            self._failures = 0
            self._connected()
            beat_at, silent_beats, used = time.monotonic() + _HEARTBEAT_SECONDS, 0, True
            while not receiving.done():
                self._tasks.check()
                if overtaken.done():
                    raise Restart
                if not self._members and (self._http.serverless or not used and time.monotonic() >= beat_at):
                    return
                used = used or bool(self._unsent)
                for message in self._requests():
                    duplex.send(message)
                self._unsent, self._canceled = {}, []
                if time.monotonic() >= beat_at:
                    silent_beats = 0 if heard[0].done() else silent_beats + 1
                    if silent_beats >= self._SILENT_BEATS_MAX:
                        raise timed_out(sent=False)
                    beat_at, heard[0], used = time.monotonic() + _HEARTBEAT_SECONDS, signal(), False
                    duplex.send(self._HEARTBEAT)
                self._wake = signal()
                await first(self._wake, receiving, overtaken, self._tasks.closing, timeout=beat_at - time.monotonic())
            receiving.result()
        except InvalidError:
            raise NoStream from None  # one malformed request must not fail the others
        except FlotillaError as error:
            if error.reason == "UNAUTHENTICATED":
                raise Restart from None  # a token has expired, and the next stream gets the current one
            raise
        finally:
            receiving.cancel()

    async def _detect_buffering(self) -> None:
        """Return once an ordinary call has overtaken the stream, so that a slow server is not taken for a proxy."""
        await asyncio.sleep(_DOUBT_SECONDS)
        asked = time.monotonic()
        with contextlib.suppress(FlotillaError):
            await self._http.call("KVService/Batch", "{}", _START_SECONDS)
        await asyncio.sleep(_DOUBT_SECONDS + time.monotonic() - asked)

    async def _receive(self, duplex: Duplex, heard: list[Signal]) -> None:
        async with contextlib.aclosing(duplex.open(self._http, self._RPC, self._HEARTBEAT)) as messages:
            async for message in messages:
                fire(heard[0])
                self._deliver(message)

    def _not_started(self, receiving: asyncio.Task[None]) -> Exception:
        """Record a stream that got no response, and return the error for its members."""
        error = receiving.exception() if receiving.done() else None
        if isinstance(error, UnavailableError) and not error.outcome_unknown:
            return error  # the server is down, so other calls would fail too
        if isinstance(error, FlotillaError):
            self._http.note_rejection(error)
        self._failures += _BLOCKED_FAILURES if isinstance(error, Unsupported) else 1
        self._avoided_until = time.monotonic() + exponential(0.5, _AVOID_SECONDS_MAX, self._failures - 1)
        return NoStream()

    def _requests(self) -> Iterator[str]:
        """Yield the messages that start the unsent members, and cancel those that have left."""
        raise NotImplementedError

    def _deliver(self, message: Json) -> None:
        raise NotImplementedError


class Followed:
    """A wait that the server may keep open after a response. Its owner must read it without pausing, and close it."""

    def __init__(self) -> None:
        self.open: tuple[Waits, _Inbox] | None = None
        self.membership = contextlib.ExitStack()

    def close(self) -> None:
        self.open = None
        self.membership.close()


class Waits(_SharedStream):
    """The waits for locks, messages, jobs, services, configuration and partitions."""

    _RPC, _HEARTBEAT, _SILENT_BEATS_MAX = "WaitService/Await", "{}", 1

    _sent_optional = False  # on the current stream

    async def wait(
        self, rpc: str, request: Json, parent: str, optional: Json | None = None, followed: Followed | None = None
    ) -> Json | None:
        """Return the response once the request's condition is met, or None if it is too large for the stream.

        If `followed` is still open, return its next response instead.
        """
        wait, result = followed or Followed(), {}
        try:
            if wait.open is None or wait.open[0] is not self:
                wait.close()
                joining = self._join_with(rpc, request, parent, optional, followed is not None)
                wait.open = self, wait.membership.enter_context(joining)
            result = await wait.open[1].get()
        finally:
            if not _stays_open(result):
                wait.close()
        if "error" in result:
            raise error_of_result(result["error"])
        return result.get("answer")

    async def park(self, receive: Json, parent: str, interrupt: Signal) -> Json | None:
        """Send a receive as a wait. `interrupt` makes the server respond at once.

        Return None if the receive may have been applied, and must be repeated.
        """
        with self._join_with("QueueService/ReceiveMessages", receive, parent, None, False) as inbox:
            await first(inbox.changed, interrupt)
            if not inbox.changed.done() and inbox.member in self._unsent:
                return {}
            if not inbox.changed.done():
                self._canceled.append(inbox.member)
                fire(self._open())
                await first(inbox.changed, timeout=_OUTCOME_SECONDS)
            answer: Json | None = inbox.messages[0][0].get("answer") if inbox.messages else None
            return answer

    def _join_with(
        self, rpc: str, request: Json, parent: str, optional: Json | None, follow: bool
    ) -> contextlib.AbstractContextManager[_Inbox]:
        packed = {"@type": f"type.googleapis.com/flotilla.v1.{rpc.partition('/')[2]}Request", **request}
        wait: Json = {"request": packed, "traceParent": parent or None}
        if optional and not self._http.outdated:
            packed.update(optional)
            wait["follow"] = follow or None
            self._sent_optional = True
        return self._join(lambda member: {"id": member, **wait})

    async def _serve(self, duplex: Duplex) -> None:
        try:
            await super()._serve(duplex)
        except FlotillaError as error:
            if error.reason == "UNIMPLEMENTED" and self._sent_optional:
                self._http.set_outdated(True)
                raise Restart from None  # an unknown field ends the whole stream, which must not fail any wait
            if isinstance(error, UnavailableError):
                self._http.set_outdated(False)  # the server may be restarting for an upgrade
            raise
        finally:
            self._sent_optional = False

    def _requests(self) -> Iterator[str]:
        if self._canceled:
            yield encode({"cancelIds": self._canceled})
        waits = deque(self._unsent.values())
        while waits:
            part: list[str] = []
            size = 0
            while waits and len(part) < _MESSAGE_WAITS_MAX and size < _MESSAGE_BYTES_MAX:
                part.append(waits.popleft())
                size += len(part[-1])
            yield '{"waits":[' + ",".join(part) + "]}"

    def _deliver(self, message: Json) -> None:
        for result in message.get("results", ()):
            member = int_of(result, "id")
            if (inbox := self._members.get(member)) is not None:
                inbox.put(result)
                if not result.get("more"):
                    del self._members[member]


def _stays_open(result: Json) -> bool:
    return bool(result.get("more")) and "answer" in result


class Watches(_SharedStream):
    """The key watches. A watch that is not read is canceled and restarted later, so that it delays no other watch."""

    _RPC, _HEARTBEAT, _SILENT_BEATS_MAX = "WatchService/Watch", '{"progress":{}}', 4

    async def watch(self, request: Json) -> AsyncGenerator[Json, None]:
        with self._join(lambda member: {"create": {**request, "watchId": member}}) as inbox:
            while True:
                yield await inbox.get()

    def _requests(self) -> Iterator[str]:
        yield from (encode({"cancel": {"watchId": member}}) for member in self._canceled)
        yield from self._unsent.values()

    def _deliver(self, message: Json) -> None:
        member = int_of(message, "watchId")
        if (inbox := self._members.get(member)) is None:
            return
        behind = inbox.bytes
        inbox.put(message, _size(message))
        if message.get("canceled"):
            del self._members[member]
        elif behind > _UNREAD_BYTES_MAX and not message.get("fragment"):
            self._leave(member)
            inbox.fail(Restart())


def _size(response: Json) -> int:
    """Estimate the memory that a watch response uses."""
    pairs = (event.get(field, {}) for event in response.get("events", ()) for field in ("kv", "prevKv"))
    return 256 + sum(256 + len(pair.get("key", "")) + len(pair.get("value", "")) for pair in pairs)
