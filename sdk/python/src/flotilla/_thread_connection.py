"""Blocking connections, on http.client."""

from __future__ import annotations

import contextlib
import http.client
import io
import socket
import time
from collections.abc import Iterator
from typing import Any, cast

from . import _host
from ._batch import Call
from ._connection import CONNECT_SECONDS, check_size, failure_of
from ._errors import timed_out
from ._http import IDLE_SECONDS, Http, response_of
from ._wire import Json

_STALL_SECONDS = 2  # how long a request or a response can stand still once it has begun
_READ_BYTES = 64 << 10
_UNUSED_FIELDS = (b"Accept-Encoding:", b"Cache-Control:", b"Content-Type:", b"Date:", b"Flotilla-", b"Vary:")
_SKIPPED_MAX = 32


class _Head:
    """Reads the head of a response, without the fields that http.client does not need.

    Its parser is the slowest part of a call, and the cost grows with each field.
    """

    def __init__(self, file: io.BufferedReader) -> None:
        self.close = file.close
        self._file = file

    def readline(self, limit: int) -> bytes:
        for _ in range(_SKIPPED_MAX):
            if not (line := self._file.readline(limit)).startswith(_UNUSED_FIELDS):
                break
        return line


class _Response(http.client.HTTPResponse):
    def begin(self) -> None:
        file, self.fp = self.fp, cast(Any, _Head(self.fp))
        try:
            super().begin()
        finally:
            self.fp = self.fp and file


class _Buffered(http.client.HTTPConnection):
    """Collects a request's head and body, so that they leave in one packet."""

    response_class = _Response
    unsent: list[bytes]

    def send(self, data: Any) -> None:
        self.unsent.append(data)


class ThreadConnection:
    """One connection, used by one thread at a time. It cannot be used again after an error."""

    def __init__(self, server: Http) -> None:
        address = server.address
        self.used_at = time.monotonic()
        self.ended = False
        self._server = server
        self._http = _Buffered(address.host, address.port, CONNECT_SECONDS)
        self._http.connect()
        if address.secure:
            self._http.sock = server.tls.wrap_socket(self._http.sock, server_hostname=address.host)
        self._socket: socket.socket = self._http.sock

    @property
    def usable(self) -> bool:
        """Whether it was used recently, and neither side has closed it."""
        return not self.ended and time.monotonic() - self.used_at < IDLE_SECONDS and not self.responds(0)

    def send(self, request: Call) -> None:
        now = self.used_at = time.monotonic()
        left, body = max(request.deadline - now, 0.001), request.body.encode()
        headers = self._server.headers("application/json", left, request.parent)
        unsent = self._http.unsent = []
        self._http.putrequest("POST", self._server.address.target(request.rpc), True, True)
        for name, value in headers.items():
            self._http.putheader(name, value)
        self._http.putheader("content-length", str(len(body)))
        self._http.endheaders(body)
        if (stall := min(left, _STALL_SECONDS)) != self._socket.gettimeout():
            self._socket.settimeout(stall)
        with self._failures():
            self._socket.sendall(b"".join(unsent))

    def responds(self, seconds: float) -> bool:
        """Wait for the response to begin, or for the connection to fail. Return False on a timeout."""
        return _host.readable(self._socket, max(seconds, 0))

    def receive(self, request: Call) -> Json:
        """Return the response, which must have begun, or raise its error."""
        content = bytearray()
        with self._failures(), self._http.getresponse() as response:
            while not response.isclosed():
                if content and time.monotonic() > request.deadline:
                    raise timed_out(sent=True)
                content += response.read(_READ_BYTES)
                check_size(len(content))
            if response.length:
                raise http.client.IncompleteRead(b"", response.length)
        self.ended |= response.will_close
        self.used_at = time.monotonic()
        return response_of(response.status, content)

    def interrupt(self) -> None:
        """Make the connection fail. Unlike `close`, this is safe while another thread uses it."""
        self.ended = True
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # SSLSocket would also discard the TLS state

    def close(self) -> None:
        self.ended = True
        self._http.close()

    @contextlib.contextmanager
    def _failures(self) -> Iterator[None]:
        began, stall = time.monotonic(), self._socket.gettimeout() or 0
        try:
            yield
        except BaseException as error:
            self.ended = True
            # Applications also raise TimeoutError from signal handlers.
            foreign = isinstance(error, TimeoutError) and not error.errno and time.monotonic() - began < stall / 2
            if isinstance(error, (OSError, http.client.HTTPException)) and not foreign:
                raise failure_of(error, sent=True) from error
            raise
