"""A bidirectional Connect stream over HTTP/1.1.

httpx sends the whole request before it reads the response, so this module writes to the socket itself.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncGenerator

import httpx

from ._errors import FlotillaError
from ._http import envelope, failure_of, messages_in, stream_ended
from ._wire import Json

_READ_BYTES = 64 << 10
_OUTAGE_STATUSES = (b"502", b"503", b"504")


class Unsupported(Exception):
    """The server is too old for such a stream, or a proxy rejects it."""


class Duplex:
    """One stream, on a connection of its own."""

    def __init__(self) -> None:
        self._writer: asyncio.StreamWriter | None = None

    async def open(self, request: httpx.Request, tls: ssl.SSLContext, hello: str) -> AsyncGenerator[Json, None]:
        """Connect, send the first message, and yield the server's messages until the stream fails."""
        url, secure = request.url, request.url.scheme == "https"
        headers = [(name, value) for name, value in request.headers.raw if name.lower() != b"content-length"]
        headers += [(b"transfer-encoding", b"chunked"), (b"flotilla-full-duplex", b"true")]
        try:
            if secure:
                tls.set_alpn_protocols(["http/1.1"])
            host, port = url.raw_host.decode(), url.port or (443 if secure else 80)
            reader, self._writer = await asyncio.open_connection(host, port, ssl=tls if secure else None)
        except OSError as error:
            raise failure_of(httpx.ConnectError(str(error) or type(error).__name__)) from error
        try:
            head = [b"POST " + url.raw_path + b" HTTP/1.1", *(name + b": " + value for name, value in headers)]
            self._writer.write(b"\r\n".join(head) + b"\r\n\r\n" + _chunk(hello))
            _check_response((await reader.readuntil(b"\r\n\r\n")).lower())
            buffer = bytearray()
            while left := int((await reader.readline()).partition(b";")[0].strip() or b"0", 16):
                while left:
                    buffer += await reader.readexactly(size := min(left, _READ_BYTES))
                    left -= size
                    for message in messages_in(buffer):
                        yield message
                await reader.readexactly(2)
        except FlotillaError:
            raise
        except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
            raise failure_of(error) from error
        raise stream_ended()

    def send(self, message: str) -> None:
        """Send a message, after the server's first message. If the connection has failed, `open` reports that."""
        if self._writer is not None and not self._writer.is_closing():
            self._writer.write(_chunk(message))

    def close(self) -> None:
        if self._writer is not None:
            self._writer.transport.abort()


def _chunk(message: str) -> bytes:
    content = envelope(message)
    return b"%x\r\n%b\r\n" % (len(content), content)


def _check_response(head: bytes) -> None:
    """Raise unless the status line and headers, in lower case, begin a stream."""
    status = head[len("http/1.1 "):][:3]
    if status in _OUTAGE_STATUSES:
        raise stream_ended()
    if status != b"200" or b"application/connect+json" not in head or b"transfer-encoding: chunked" not in head:
        raise Unsupported
