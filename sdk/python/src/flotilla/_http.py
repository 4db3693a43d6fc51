"""HTTP requests, with connection pooling and error mapping.

The client has its own pool, with one httpx transport per connection. The httpx pool scans all connections for each
request, and older versions can leak a connection when a request is cancelled. This pool discards the transport of any
request that fails or is cancelled.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import ssl
import struct
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

import httpx

from ._errors import AccessError, FlotillaError, UnavailableError, invalid, timed_out
from ._tasks import Signal, Tasks, fire, first, ignore_exception, signal
from ._tracing import Tracing, trace_parent
from ._wire import Json, error_of_call, wrong_server

T = TypeVar("T")

_IDLE_MAX = 32
_IDLE_SECONDS = 10  # HTTP/1.1 has no pings, and a gateway may drop a connection silently while the process is frozen
_IDLE_KEPT, _TRIM_SECONDS = 2, 1  # further connections of a burst are closed soon, because they count toward limits
_CROWDED_SECONDS = 60
_OUTDATED_SECONDS = 5 * 60
_CONNECTION_LIMITS = ("connections_max", "api_key_connections_max")
_CONNECT_SECONDS = 3
_SILENCE_SECONDS = 45  # the server writes to a quiet stream every 10 to 15 s
_RESPONSE_BYTES_MAX = 128 << 20
_ENVELOPE = struct.Struct(">BI")
_END_OF_STREAM = 2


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
        self._idle: list[_Connection] = []  # most recently used last
        self._trimming: asyncio.TimerHandle | None = None
        self._crowded_until = 0.0
        self._outdated_until = 0.0
        self.rejected = signal()  # fires when the server rejects a connection
        self._used_at = 0.0
        self._urls: dict[str, httpx.URL] = {}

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
        request = self._request(rpc, body.encode(), "application/json", timeout, parent)
        if self._settings.serverless:
            now = time.time()  # httpx uses the monotonic clock, which may stop while the process is frozen
            if now - self._used_at > _IDLE_SECONDS:
                self.close_idle()
            self._used_at = now
        connection = self._idle.pop() if self._idle else _Connection(self._settings, self._tasks)
        try:
            response = await connection.run(connection.send(request, whole=True), timeout)
        except BaseException as error:
            connection.discard()
            if isinstance(error, UnavailableError):
                self.close_idle()  # they may be as dead as this one
            raise
        if len(self._idle) < _IDLE_MAX and not self._tasks.closing.done():
            connection.idle_since = time.monotonic()
            self._idle.append(connection)
            self._plan_trim()
        else:
            connection.discard()
        decoded = _parse(response.content)
        if response.status_code != 200:
            raise self.note_rejection(error_of_call(response.status_code, decoded))
        if decoded is None:
            raise wrong_server("the response is not JSON")
        return decoded

    async def stream(self, rpc: str, body: str, timeout: float, end: Signal) -> AsyncGenerator[Json, None]:
        """Yield the messages of a stream, which fails when `end` fires. `timeout` applies until the first message."""
        self._tasks.check()
        request = self.stream_request(rpc, body, trace_parent(self._settings.tracing))
        connection = _Connection(self._settings, self._tasks)
        try:
            response = await connection.run(connection.send(request, whole=False), timeout, end)
            if response.status_code != 200:
                raise error_of_call(response.status_code, _parse(response.content))
            if not response.headers.get("content-type", "").startswith("application/connect+json"):
                raise wrong_server("the response is not a stream")
            buffer = bytearray()
            while chunk := await connection.run(connection.receive(), timeout, end):
                timeout = _SILENCE_SECONDS
                buffer += chunk
                for decoded in messages_in(buffer):
                    yield decoded
            raise stream_ended()
        finally:
            connection.discard()

    def stream_request(self, rpc: str, body: str, parent: str = "") -> httpx.Request:
        return self._request(rpc, envelope(body), "application/connect+json", None, parent)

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
        while self._idle:
            self._idle.pop().discard()

    def _plan_trim(self) -> None:
        if len(self._idle) > _IDLE_KEPT and self._trimming is None and not self.serverless:
            self._trimming = self._tasks.loop.call_later(_TRIM_SECONDS, self._trim)

    def _trim(self) -> None:
        self._trimming = None
        while len(self._idle) > _IDLE_KEPT and time.monotonic() - self._idle[0].idle_since >= _TRIM_SECONDS:
            self._idle.pop(0).discard()
        self._plan_trim()

    def _request(
        self, rpc: str, content: bytes, content_type: str, timeout: float | None, parent: str
    ) -> httpx.Request:
        url = self._urls.get(rpc)
        if url is None:
            url = self._urls[rpc] = httpx.URL(f"{self._url}/flotilla.v1.{rpc}")
        headers = {
            "authorization": "Bearer " + self._credential(),
            "content-type": content_type,
            "connect-protocol-version": "1",
            "user-agent": "flotilla-python",
        }
        if parent:
            headers["traceparent"] = parent
        connect: float = _CONNECT_SECONDS
        if timeout is not None:
            headers["connect-timeout-ms"] = str(max(1, math.ceil(timeout * 1000)))
            connect = min(connect, timeout * 0.9)  # expires first, which proves that nothing was sent
        extensions = {"timeout": {"connect": connect}}
        return httpx.Request("POST", url, headers=headers, content=content, extensions=extensions)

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


class _Connection:
    """One connection, used by one request at a time."""

    def __init__(self, settings: Settings, tasks: Tasks) -> None:
        limits = httpx.Limits(max_connections=1, max_keepalive_connections=1, keepalive_expiry=_IDLE_SECONDS)
        self._transport = httpx.AsyncHTTPTransport(verify=_acceptable(settings.tls), limits=limits)
        self._tasks = tasks
        self._step: asyncio.Task[Any] | None = None
        self._stream: httpx.Response | None = None
        self._chunks: Any = None
        self.idle_since = 0.0

    async def run(self, step: Coroutine[Any, Any, T], timeout: float, *ends: Signal) -> T:
        """Run a step in a task of its own, where httpx cannot swallow the caller's cancellation."""
        task = asyncio.create_task(step)
        self._step = task
        task.add_done_callback(ignore_exception)
        await first(task, self._tasks.closing, *ends, timeout=timeout)
        if not task.done():
            self._tasks.check()
            raise timed_out(sent=True)
        self._step = None
        try:
            return task.result()
        except FlotillaError:
            raise
        except Exception as error:  # older versions of httpx let the errors of ssl and anyio through
            raise failure_of(error) from error

    async def send(self, request: httpx.Request, *, whole: bool) -> httpx.Response:
        response = self._stream = await self._transport.handle_async_request(request)
        self._chunks = response.aiter_raw()
        if not whole and response.status_code == 200:
            return response
        content = bytearray()
        while chunk := await self.receive():
            content += chunk
            if len(content) > _RESPONSE_BYTES_MAX:
                raise _too_large()
        self._stream = self._chunks = None
        return httpx.Response(response.status_code, content=bytes(content))

    async def receive(self) -> bytes:
        return bytes(await anext(self._chunks, b""))

    def discard(self) -> None:
        self._tasks.spawn(self._close())

    async def _close(self) -> None:
        while self._step is not None and not self._step.done():
            self._step.cancel()  # more than once, if it coincides with a cancellation inside anyio
            await first(self._step, timeout=0.1)
        with contextlib.suppress(Exception):
            if self._stream is not None:
                await self._chunks.aclose()
                await self._stream.aclose()
        with contextlib.suppress(Exception):
            await self._transport.aclose()


def _acceptable(tls: ssl.SSLContext) -> ssl.SSLContext:
    """Return a context that httpx recognizes. gevent replaces the class, and the context may be older than that."""
    if isinstance(tls, ssl.SSLContext):
        return tls
    current: Any = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    current.wrap_bio = tls.wrap_bio  # asyncio and anyio use nothing else
    return cast(ssl.SSLContext, current)


def envelope(message: str) -> bytes:
    encoded = message.encode()
    return _ENVELOPE.pack(0, len(encoded)) + encoded


def messages_in(buffer: bytearray) -> Iterator[Json]:
    """Remove and yield the complete messages at the start of the buffer."""
    while len(buffer) >= _ENVELOPE.size:
        flags, size = _ENVELOPE.unpack_from(buffer)
        if size > _RESPONSE_BYTES_MAX:
            raise _too_large()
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
        value = json.loads(content)
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


def stream_ended() -> FlotillaError:
    return UnavailableError("the server closed the stream", "UNREACHABLE")


def _too_large() -> FlotillaError:
    return FlotillaError(f"the response exceeds {_RESPONSE_BYTES_MAX >> 20} MiB", "TOO_LARGE", outcome_unknown=True)


def failure_of(error: Exception) -> FlotillaError:
    text = str(error) or type(error).__name__
    if "CERTIFICATE_VERIFY_FAILED" in text:
        message = f"the server's certificate is not trusted: set tls to an SSLContext that trusts its CA ({text})"
        return FlotillaError(message, "WRONG_SERVER")
    if "WRONG_VERSION_NUMBER" in text or "RECORD_LAYER_FAILURE" in text:
        return FlotillaError("the server does not use TLS: use http:// instead of https://", "WRONG_SERVER")
    sent = not isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout))
    return UnavailableError(f"the server cannot be reached: {text}", "UNREACHABLE", outcome_unknown=sent)
