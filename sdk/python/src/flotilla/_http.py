"""HTTP requests, with connection pooling and error mapping.

The client has its own pool. The pool of httpx scans all connections for each request, and older versions can leak a
connection when a request is cancelled. This pool closes the connection of any request that fails or is cancelled.
"""

from __future__ import annotations

import asyncio
import json
import math
import ssl
import struct
import time
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ._connection import CONNECT_SECONDS, Address, Connection, check_size
from ._errors import AccessError, FlotillaError, UnavailableError, closed, invalid
from ._tasks import Signal, Tasks, fire, signal
from ._tracing import Tracing, trace_parent
from ._wire import Json, error_of_call, wrong_server

_IDLE_MAX = 32
IDLE_SECONDS = 10  # HTTP/1.1 has no pings, and a gateway may drop a connection silently while the process is frozen
_IDLE_KEPT, _TRIM_SECONDS = 2, 1  # further connections of a burst are closed soon, because they count toward limits
_CROWDED_SECONDS = 60
_OUTDATED_SECONDS = 5 * 60
_CONNECTION_LIMITS = ("connections_max", "api_key_connections_max")
_SILENCE_SECONDS = 45  # the server writes to a quiet stream every 10 to 15 s
_ENVELOPE = struct.Struct(">BI")
_END_OF_STREAM = 2
STREAM_TYPE = "application/connect+json"


@dataclass(frozen=True)
class Settings:
    urls: Sequence[str]
    credential: Callable[[], str] = field(repr=False)
    tls: ssl.SSLContext
    watches_max: int
    serverless: bool = False
    hide_process: bool = False
    tracing: Tracing = Tracing()
    keep_url_order: bool = False


class Http:
    """Sends single requests to one server."""

    def __init__(self, settings: Settings, tasks: Tasks, url: str) -> None:
        self._url = url
        self._settings = settings
        self._tasks = tasks
        self._idle: list[Connection] = []  # most recently used last
        self._busy: set[Connection] = set()
        self._trimming: asyncio.TimerHandle | None = None
        self._crowded_until = 0.0
        self._outdated_until = 0.0
        self.rejected = signal()  # fires when the server rejects a connection
        self.on_close_idle: Callable[[], None] = lambda: None  # closes the idle connections of other pools
        self._used_at = 0.0

    @cached_property
    def address(self) -> Address:
        return Address.of(self._url)

    @property
    def serverless(self) -> bool:
        return self._settings.serverless

    @property
    def tls(self) -> ssl.SSLContext:
        return self._settings.tls

    @property
    def crowded(self) -> bool:
        """Whether the server has recently rejected a connection, because the tenant or the API key has too many."""
        return time.monotonic() < self._crowded_until

    @property
    def outdated(self) -> bool:
        """Whether the server has recently rejected optional fields. A server rejects JSON fields it does not know."""
        return time.monotonic() < self._outdated_until

    def set_outdated(self, outdated: bool) -> None:
        self._outdated_until = time.monotonic() + _OUTDATED_SECONDS if outdated else 0

    async def call(self, rpc: str, body: str, timeout: float, parent: str = "") -> Json:
        self._tasks.check()
        headers, deadline = self.headers("application/json", timeout, parent), time.monotonic() + timeout
        # The timeout for connecting expires first, which proves that nothing was sent.
        connection = self._reuse() or await self._connect(timeout * 0.9)
        self._busy.add(connection)
        try:
            exchange = connection.exchange(rpc, headers, body.encode())
            status, content = await connection.run(exchange, deadline - time.monotonic())
        except BaseException as error:
            connection.close()
            if isinstance(error, UnavailableError):
                self.close_idle()  # they may be as dead as this one
            raise
        finally:
            self._busy.remove(connection)
        if len(self._idle) < _IDLE_MAX and not self._tasks.closing.done():
            connection.idle_since = time.monotonic()
            self._idle.append(connection)
            self._plan_trim()
        else:
            connection.close()
        try:
            return response_of(status, content)
        except FlotillaError as error:
            self.note_rejection(error)
            raise

    async def stream(self, rpc: str, body: str, timeout: float, end: Signal) -> AsyncGenerator[Json, None]:
        """Yield the messages of a stream, which fails when `end` fires. `timeout` applies until the first message."""
        self._tasks.check()
        headers = self.headers(STREAM_TYPE, None, trace_parent(self._settings.tracing))
        connection = await self._connect(timeout, end)
        self._busy.add(connection)
        end.add_done_callback(connection.time_out)
        try:
            response = await connection.run(connection.send(rpc, headers, envelope(body)), timeout)
            if response.status_code != 200:
                raise error_of_call(response.status_code, _parse(await connection.run(connection.content(), timeout)))
            kinds = (value for name, value in response.headers if name == b"content-type")
            if not next(kinds, b"").startswith(STREAM_TYPE.encode()):
                raise wrong_server("the response is not a stream")
            buffer = bytearray()
            while chunk := await connection.run(connection.chunk(), timeout):
                timeout = _SILENCE_SECONDS
                buffer += chunk
                for decoded in messages_in(buffer):
                    yield decoded
            raise stream_ended()
        finally:
            end.remove_done_callback(connection.time_out)
            self._busy.remove(connection)
            connection.close()

    def headers(self, content_type: str, timeout: float | None, parent: str) -> dict[str, str]:
        """Return the headers of a request, except for its length. Any thread may call this."""
        headers = {
            "host": self.address.authority,
            "authorization": "Bearer " + self._credential(),
            "content-type": content_type,
            "connect-protocol-version": "1",
            "user-agent": "flotilla-python",
        }
        if parent:
            headers["traceparent"] = parent
        if timeout is not None:
            headers["connect-timeout-ms"] = str(max(1, math.ceil(timeout * 1000)))
        return headers

    def note_rejection(self, error: FlotillaError) -> FlotillaError:
        """Make a rejected connection retryable. The client then uses fewer connections, so a retry can succeed."""
        if too_many_connections(error):
            self._crowded_until = time.monotonic() + _CROWDED_SECONDS
            fire(self.rejected)
            self.rejected = signal()
            error.retry_after = error.retry_after or 0.01
            self.close_idle()
        return error

    def close_idle(self) -> None:
        self.on_close_idle()
        while self._idle:
            self._idle.pop().close()

    def close(self) -> None:
        self.close_idle()
        for connection in self._busy:
            connection.close(closed())

    def _reuse(self) -> Connection | None:
        if self._settings.serverless:
            now = time.time()  # the monotonic clock may stop while the process is frozen
            if now - self._used_at > IDLE_SECONDS:
                self.close_idle()
            self._used_at = now
        while self._idle:
            connection = self._idle.pop()
            if time.monotonic() - connection.idle_since < IDLE_SECONDS and connection.usable:
                return connection
            connection.close()
        return None

    async def _connect(self, timeout: float, *ends: Signal) -> Connection:
        connection = Connection(self.address)
        try:
            await connection.open(self.tls, min(timeout, CONNECT_SECONDS), self._tasks.closing, *ends)
            self._tasks.check()
        except BaseException as error:
            connection.close()
            if isinstance(error, UnavailableError):
                self._tasks.check()
                self.close_idle()
            raise
        return connection

    def _plan_trim(self) -> None:
        if self._idle and self._trimming is None and not self.serverless:
            self._trimming = self._tasks.loop.call_later(_TRIM_SECONDS, self._trim)

    def _trim(self) -> None:
        self._trimming = None
        while self._idle:
            kept = _TRIM_SECONDS if len(self._idle) > _IDLE_KEPT else IDLE_SECONDS
            if time.monotonic() - self._idle[0].idle_since < kept:
                break
            self._idle.pop(0).close()
        self._plan_trim()

    def _credential(self) -> str:
        try:
            return checked_credential(self._settings.credential())
        except Exception as error:  # it may recover, so long-running operations must be able to retry
            raise AccessError(f"the function passed as api_key failed: {error}", "UNAUTHENTICATED") from error


def too_many_connections(error: FlotillaError) -> bool:
    return error.reason == "QUOTA_EXCEEDED" and error.metadata.get("limit") in _CONNECTION_LIMITS


def checked_credential(credential: str) -> str:
    credential = credential.strip()
    if not (credential and credential.isascii() and credential.isprintable()):
        raise invalid("api_key", "must be an API key or a token: pass one, or set FLOTILLA_API_KEY")
    return credential


def response_of(status: int, content: bytes | bytearray) -> Json:
    """Decode the response to a call, or raise its error."""
    decoded = _parse(content)
    if status != 200:
        raise error_of_call(status, decoded)
    if decoded is None:
        raise wrong_server("the response is not JSON")
    return decoded


def envelope(message: str) -> bytes:
    encoded = message.encode()
    return _ENVELOPE.pack(0, len(encoded)) + encoded


def messages_in(buffer: bytearray) -> Iterator[Json]:
    """Remove and yield the complete messages at the start of the buffer."""
    while len(buffer) >= _ENVELOPE.size:
        flags, size = _ENVELOPE.unpack_from(buffer)
        check_size(size)
        end = _ENVELOPE.size + size
        if len(buffer) < end:
            return
        message = _parse(buffer[_ENVELOPE.size:end])
        del buffer[:end]
        if message is None:
            raise wrong_server("a stream message is not JSON")
        if flags & _END_OF_STREAM:
            raise error_of_call(200, message["error"]) if "error" in message else stream_ended()
        yield message


def _parse(content: bytes | bytearray) -> Json | None:
    try:
        value = json.loads(content.decode())
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


def stream_ended() -> FlotillaError:
    return UnavailableError("the server closed the stream", "UNREACHABLE")
