"""The HTTP handler of a push target, for WSGI, ASGI, AWS Lambda and framework views."""

from __future__ import annotations

import asyncio
import base64
import inspect
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple

from ._delay import DeferAck, RetryAfter
from ._errors import FlotillaError, PermanentError
from ._push_verify import PushedMessage, PushVerifier
from ._tasks import log

_BYTES_MAX = 4 << 20  # exceeds the envelope of the largest message
_BODY_SECONDS = 5  # an ASGI server reports nothing if middleware has consumed the body
_CONSUMED = "the request body was already consumed: mount the push handler before any middleware that reads it"

_Receive = Callable[[], Awaitable[Mapping[str, Any]]]
_Send = Callable[[Any], Awaitable[None]]


class PushResponse(NamedTuple):
    """An HTTP response. A Flask view can return it directly, and a FastAPI view as `Response(*response)`."""

    body: str
    status: int
    headers: dict[str, str]


class PushHandler:
    """Verifies requests to a push target, and passes each message to `handler`, such as `Jobs.handle`.

    Returning acknowledges the message. An exception is logged and causes a retry, and its text becomes the message's
    `reason`. See also PermanentError, RetryAfter and DeferAck.

    The object is an ASGI application, and its `wsgi` method is a WSGI application.
    """

    def __init__(self, handler: Callable[[PushedMessage], object], *, secret: str | Sequence[str]) -> None:
        if not callable(handler):
            raise TypeError(f"handler must be callable, not {type(handler).__name__}")
        self._handler = handler
        self._verifier = PushVerifier(secret)

    def respond(self, headers: Mapping[str, str], body: bytes | str) -> PushResponse:
        """Handle a request, given its raw body. Use this in a framework's view."""
        if isinstance(message := self._accept(headers, body), PushResponse):
            return message
        try:
            if inspect.iscoroutine(result := self._handler(message)):
                result.close()
                raise TypeError("the handler is a coroutine function: use ASGI or respond_async")
        except Exception as error:
            return _response_to(error, message)
        return PushResponse("", 204, {})

    async def respond_async(self, headers: Mapping[str, str], body: bytes | str) -> PushResponse:
        """Like `respond`, for asyncio. A blocking handler runs in a thread."""
        if isinstance(message := self._accept(headers, body), PushResponse):
            return message
        try:
            # Jobs.handle can block or return a coroutine, depending on the job.
            if inspect.isawaitable(result := await asyncio.to_thread(self._handler, message)):
                await result
        except Exception as error:
            return _response_to(error, message)
        return PushResponse("", 204, {})

    def aws_lambda(self, event: Mapping[str, Any], context: object = None) -> dict[str, Any]:
        """Handle an event from a Lambda function URL or API Gateway. Use this method as the function's handler."""
        body = event.get("body") or ""
        raw = base64.b64decode(body) if event.get("isBase64Encoded") else body
        response = self.respond(event.get("headers") or {}, raw)
        # Lambda responds with 200 to a result without statusCode, which would acknowledge a failed message.
        return {"statusCode": response.status, "headers": response.headers, "body": response.body}

    def wsgi(self, environ: Mapping[str, Any], start_response: Callable[..., object]) -> list[bytes]:
        """Handle a WSGI request."""
        headers = {name[5:].replace("_", "-"): value for name, value in environ.items() if name.startswith("HTTP_")}
        body = _read_wsgi(environ) if environ["REQUEST_METHOD"] == "POST" else _wrong_method()
        response = body if isinstance(body, PushResponse) else self.respond(headers, body)
        start_response(f"{response.status} {HTTPStatus(response.status).phrase}", list(response.headers.items()))
        return [response.body.encode(errors="replace")]

    async def __call__(self, scope: Mapping[str, Any], receive: _Receive, send: _Send) -> None:
        """Handle an ASGI request."""
        if scope["type"] != "http":
            raise ValueError(f"a push handler does not support {scope['type']}")  # servers then skip lifespan events
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]}
        body = await _read_asgi(receive) if scope["method"] == "POST" else _wrong_method()
        response = body if isinstance(body, PushResponse) else await self.respond_async(headers, body)
        encoded = [(name.lower().encode(), value.encode()) for name, value in response.headers.items()]
        await send({"type": "http.response.start", "status": response.status, "headers": encoded})
        await send({"type": "http.response.body", "body": response.body.encode(errors="replace")})

    def _accept(self, headers: Mapping[str, str], body: bytes | str) -> PushedMessage | PushResponse:
        """Return the message to process, or the response if there is none."""
        if not body and any(name.lower() == "webhook-id" for name in headers.keys()):
            return _failure(500, _CONSUMED)
        if len(body) > _BYTES_MAX:
            return _failure(413, "the request body is too large")
        try:
            message = self._verifier.verify(headers, body)
        except FlotillaError as error:
            return _failure(401, str(error))
        return PushResponse("", 204, {}) if message.test else message


def _read_wsgi(environ: Mapping[str, Any]) -> bytes | PushResponse:
    try:
        length = int(environ.get("CONTENT_LENGTH") or (_BYTES_MAX + 1 if environ.get("wsgi.input_terminated") else 0))
    except ValueError:
        return _failure(400, "invalid Content-Length")
    length, body = min(length, _BYTES_MAX + 1), bytearray()
    while len(body) < length and (chunk := environ["wsgi.input"].read(length - len(body))):
        body += chunk
    return bytes(body)


async def _read_asgi(receive: _Receive) -> bytes | PushResponse:
    body, more = bytearray(), True
    while more and len(body) <= _BYTES_MAX:
        try:
            event = await asyncio.wait_for(receive(), _BODY_SECONDS)
        except asyncio.TimeoutError:
            return _failure(408, "timed out reading the request body") if body else _failure(500, _CONSUMED)
        body += event.get("body", b"")
        more = event.get("more_body", False)
    return bytes(body)


def _response_to(error: Exception, message: PushedMessage) -> PushResponse:
    if isinstance(error, DeferAck):
        return PushResponse("", 202, {"Flotilla-Defer-Ack": str(max(1, math.ceil(error.seconds)))})
    if isinstance(error, RetryAfter):  # 429 or 503 would slow down the whole target
        return _failure(500, str(error), {"Retry-After": str(max(1, math.ceil(error.seconds)))})
    log.error("the handler failed for message %d of queue %r", message.id, message.queue, exc_info=error)
    if isinstance(error, PermanentError):
        return _failure(422, str(error), {"Flotilla-No-Retry": "true"})
    return _failure(500, f"{type(error).__name__}: {error}")


def _wrong_method() -> PushResponse:
    return _failure(405, "a push target accepts only POST", {"Allow": "POST"})


def _failure(status: int, text: str, headers: Mapping[str, str] | None = None) -> PushResponse:
    return PushResponse(text, status, {"Content-Type": "text/plain; charset=utf-8", **(headers or {})})
