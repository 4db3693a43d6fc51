"""A bidirectional Connect stream over HTTP/1.1.

httpx sends the whole request before it reads the response, so this module writes to the socket itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator

from ._connection import connect, failure_of
from ._errors import FlotillaError
from ._http import STREAM_TYPE, Http, envelope, messages_in, stream_ended
from ._wire import Json

_READ_BYTES = 64 << 10
_OUTAGE_STATUSES = (b"502", b"503", b"504")


class Unsupported(Exception):
    """The server is too old for such a stream, or a proxy rejects it."""


class Duplex:
    """One stream, on a connection of its own."""

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None

    async def open(self, http: Http, rpc: str, hello: str) -> AsyncGenerator[Json, None]:
        """Connect, send the first message, and yield the server's messages until the stream fails."""
        headers = http.headers(STREAM_TYPE, None, "")
        headers |= {"transfer-encoding": "chunked", "flotilla-full-duplex": "true"}
        reader, self._transport = await connect(http.address, http.tls)
        try:
            head = [f"POST {http.address.target(rpc)} HTTP/1.1", *map(": ".join, headers.items())]
            self._transport.write("\r\n".join(head).encode() + b"\r\n\r\n" + _chunk(hello))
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
            raise failure_of(error, sent=True) from error
        raise stream_ended()

    def send(self, message: str) -> None:
        """Send a message, after the server's first message. If the connection has failed, `open` reports that."""
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(_chunk(message))

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()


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
