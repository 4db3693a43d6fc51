"""Detects that the sender of a push request has disconnected, which it does when the job is canceled."""

from __future__ import annotations

import asyncio
import select
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from . import _host

Receive = Callable[[], Awaitable[Mapping[str, Any]]]


def wsgi_disconnected(environ: Mapping[str, Any]) -> bool:
    """WSGI has no event for a disconnect, but gunicorn and Werkzeug expose the request's socket."""
    connection = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    if connection is None or not hasattr(select, "POLLRDHUP"):  # only Linux has it
        return False
    try:
        poll = _host.original("select", "poll")()
        poll.register(connection, select.POLLRDHUP)
        return bool(poll.poll(0))
    except (OSError, ValueError):  # the server has closed the socket
        return True


async def asgi_disconnect(receive: Receive | None) -> None:
    """Return when the client disconnects. The request body must have been read."""
    if receive is not None:
        try:
            if (await receive())["type"] == "http.disconnect":
                return
        except Exception:  # some test clients and middleware support no further call
            pass
    await asyncio.Future()
