"""Connections on the event loop.

h11, the HTTP/1.1 implementation of httpx, encodes the requests and parses the responses. The layers of httpx above it
would more than double the cost of a request.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

import h11
import httpx

from . import _host
from ._errors import FlotillaError, UnavailableError, timed_out
from ._tasks import Interrupted, Signal, until

T = TypeVar("T")

CONNECT_SECONDS = 3
_NEXT_ADDRESS_SECONDS = 0.25  # RFC 8305
_RESPONSE_BYTES_MAX = 128 << 20
_HEAD_BYTES_MAX = 100 << 10
_READ_BYTES = 256 << 10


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


class Connection:
    """One connection, used by one request at a time. It cannot be used again after an error or a cancellation."""

    def __init__(self, address: Address) -> None:
        self.idle_since = 0.0
        self._address = address
        self._http = h11.Connection(h11.CLIENT, _HEAD_BYTES_MAX)
        self._stream: tuple[asyncio.StreamReader, asyncio.Transport] | None = None
        self._failure: FlotillaError | None = None

    @property
    def usable(self) -> bool:
        """Whether the last response was complete, and neither side has closed the connection."""
        if self._stream is None or self._http.our_state is not h11.IDLE or (transport := self._stream[1]).is_closing():
            return False
        return not _host.readable(transport.get_extra_info("socket"), 0)

    async def open(self, tls: ssl.SSLContext, timeout: float, *ends: Signal) -> None:
        async def opening() -> None:
            self._stream = await connect(self._address, tls)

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

    async def send(self, rpc: str, headers: Mapping[str, str], body: bytes) -> h11.Response:
        """Send a request, and return once the head of its response has arrived."""
        assert self._stream is not None
        fields = [*headers.items(), ("content-length", str(len(body)))]
        head = h11.Request(method="POST", target=self._address.target(rpc), headers=fields)
        parts = [self._http.send(event) or b"" for event in (head, h11.Data(data=body), h11.EndOfMessage())]
        if not (transport := self._stream[1]).is_closing():
            transport.write(b"".join(parts))
        while not isinstance(response := await self._next_event(), h11.Response):
            pass  # an informational response
        return response

    async def chunk(self) -> bytes:
        """Return the next part of the response's body, or b"" at its end."""
        if isinstance(event := await self._next_event(), h11.Data):
            return event.data
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
        else:
            self.close()
        return b""

    async def content(self) -> bytearray:
        """Return the whole body of the response."""
        content = bytearray()
        while chunk := await self.chunk():
            content += chunk
            check_size(len(content))
        return content

    async def exchange(self, rpc: str, headers: Mapping[str, str], body: bytes) -> tuple[int, bytearray]:
        """Send a request, and return the status and body of its response."""
        response = await self.send(rpc, headers, body)
        return response.status_code, await self.content()

    def time_out(self, _: object = None) -> None:
        self.close(timed_out(sent=True))

    def close(self, failure: FlotillaError | None = None) -> None:
        """Close the connection. A request in progress raises `failure`."""
        self._failure = self._failure or failure
        if self._stream is not None:
            reader, transport = self._stream
            reader.set_exception(ConnectionAbortedError())  # an EOF could pass for the end of a body
            transport.abort()

    async def _next_event(self) -> object:
        assert self._stream is not None
        while (event := self._http.next_event()) is h11.NEED_DATA:
            data = await self._stream[0].read(_READ_BYTES)
            if not data and self._http.their_state is h11.SEND_RESPONSE:
                raise ConnectionResetError("the server closed the connection without a response")
            self._http.receive_data(data)
        return event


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
