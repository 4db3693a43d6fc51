"""Connections on the event loop.

httpcore, the transport of httpx, speaks HTTP over them. The layers above it and its anyio sockets would double the cost
of a request.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar, cast

import httpcore
import httpx

from . import _host
from ._errors import FlotillaError, UnavailableError, timed_out
from ._tasks import Interrupted, Signal, until

T = TypeVar("T")

CONNECT_SECONDS = 3
_NEXT_ADDRESS_SECONDS = 0.25  # RFC 8305
_RESPONSE_BYTES_MAX = 128 << 20


@dataclass(frozen=True, slots=True)
class Address:
    """The parts of a server's base URL, in ASCII."""

    secure: bool
    host: str
    port: int
    authority: str  # for the Host header
    path: str

    @staticmethod
    def of(url: str) -> Address:
        parts = httpx.URL(url)
        secure = parts.scheme == "https"
        port = parts.port or (443 if secure else 80)
        path = parts.raw_path.decode().rstrip("/")
        return Address(secure, parts.raw_host.decode(), port, parts.netloc.decode(), path)

    def target(self, rpc: str) -> str:
        return f"{self.path}/flotilla.v1.{rpc}"


async def connect(address: Address, tls: ssl.SSLContext) -> tuple[asyncio.StreamReader, asyncio.Transport]:
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader()
    options: dict[str, Any] = {"ssl": tls} if address.secure else {}
    numeric = ":" in address.host or address.host.replace(".", "").isdigit()
    if not numeric and isinstance(loop, asyncio.BaseEventLoop):  # uvloop lacks this option
        options["happy_eyeballs_delay"] = _NEXT_ADDRESS_SECONDS
    try:
        if address.secure:
            tls.set_alpn_protocols(["http/1.1"])
        protocol = asyncio.StreamReaderProtocol
        transport, _ = await loop.create_connection(lambda: protocol(reader), address.host, address.port, **options)
    except (OSError, UnicodeError) as error:
        raise failure_of(error, sent=False) from error
    return reader, transport


class _Stream:
    """The network stream for httpcore. It sends a request's head and body together, once the response is awaited."""

    def __init__(self, reader: asyncio.StreamReader, transport: asyncio.Transport) -> None:
        self.reader = reader
        self.transport = transport
        self._unsent: list[bytes] = []

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        self._unsent.append(buffer)

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        if self._unsent and not self.transport.is_closing():
            self.transport.write(b"".join(self._unsent))
            self._unsent.clear()
        return await self.reader.read(max_bytes)

    async def aclose(self) -> None:
        self.transport.abort()


class Connection:
    """One connection, used by one request at a time. It cannot be used again after an error or a cancellation."""

    def __init__(self, address: Address) -> None:
        self.idle_since = 0.0
        self._address = address
        self._scheme, self._host = b"https" if address.secure else b"http", address.host.encode()
        self._stream: _Stream | None = None
        self._http: httpcore.AsyncHTTP11Connection | None = None
        self._failure: FlotillaError | None = None

    @property
    def usable(self) -> bool:
        """Whether the last response was complete, and neither side has closed the connection."""
        if self._stream is None or self._http is None or self._stream.transport.is_closing():
            return False
        return self._http.is_available() and not _host.readable(self._stream.transport.get_extra_info("socket"), 0)

    async def open(self, tls: ssl.SSLContext, timeout: float, *ends: Signal) -> None:
        async def opening() -> None:
            self._stream = _Stream(*await connect(self._address, tls))
            origin = httpcore.Origin(self._scheme, self._host, self._address.port)
            self._http = httpcore.AsyncHTTP11Connection(origin, cast(Any, self._stream))

        try:
            await until(opening(), *ends, timeout=timeout)
        except Interrupted:
            raise failure_of(TimeoutError("the connection timed out"), sent=False) from None

    async def run(self, step: Awaitable[T], timeout: float) -> T:
        """Await a step of a request. A timeout aborts the connection, which is cheaper than a task to cancel."""
        timer = asyncio.get_running_loop().call_later(timeout, self.time_out)
        try:
            return await step
        except Exception as error:
            if self._failure is not None:
                raise self._failure from None
            if isinstance(error, FlotillaError):
                raise
            raise failure_of(error, sent=True) from error
        finally:
            timer.cancel()

    async def send(self, rpc: str, headers: Mapping[str, str], body: bytes) -> httpcore.Response:
        """Send a request, and return once the head of its response has arrived."""
        assert self._http is not None
        target = self._address.target(rpc).encode()
        url = httpcore.URL(scheme=self._scheme, host=self._host, port=self._address.port, target=target)
        fields = [(name.encode(), value.encode()) for name, value in headers.items()]
        fields.append((b"content-length", b"%d" % len(body)))
        return await self._http.handle_async_request(httpcore.Request(b"POST", url, headers=fields, content=body))

    async def exchange(self, rpc: str, headers: Mapping[str, str], body: bytes) -> tuple[int, bytearray]:
        """Send a request, and return the status and body of its response."""
        response = await self.send(rpc, headers, body)
        return response.status, await content_of(response)

    def time_out(self, _: object = None) -> None:
        self.close(timed_out(sent=True))

    def close(self, failure: FlotillaError | None = None) -> None:
        """Close the connection. A request in progress raises `failure`."""
        self._failure = self._failure or failure
        if self._stream is not None:
            self._stream.reader.set_exception(ConnectionAbortedError())  # an EOF could pass for the end of a body
            self._stream.transport.abort()


def chunks_of(response: httpcore.Response) -> AsyncIterator[bytes]:
    return aiter(cast(AsyncIterator[bytes], response.stream))


async def content_of(response: httpcore.Response) -> bytearray:
    content = bytearray()
    async for chunk in chunks_of(response):
        content += chunk
        check_size(len(content))
    await response.aclose()
    return content


def check_size(size: int) -> None:
    if size > _RESPONSE_BYTES_MAX:
        raise FlotillaError(f"the response exceeds {_RESPONSE_BYTES_MAX >> 20} MiB", "TOO_LARGE", outcome_unknown=True)


def failure_of(error: Exception, *, sent: bool) -> FlotillaError:
    text = str(error) or type(error).__name__
    if "CERTIFICATE_VERIFY_FAILED" in text:
        message = f"the server's certificate is not trusted: set tls to an SSLContext that trusts its CA ({text})"
        return FlotillaError(message, "WRONG_SERVER")
    if "WRONG_VERSION_NUMBER" in text or "RECORD_LAYER_FAILURE" in text:
        return FlotillaError("the server does not use TLS: use http:// instead of https://", "WRONG_SERVER")
    return UnavailableError(f"the server cannot be reached: {text}", "UNREACHABLE", outcome_unknown=sent)
