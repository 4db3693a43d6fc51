"""The HTTP handler of a push target, for WSGI, ASGI, AWS Lambda and framework views."""

from __future__ import annotations

import asyncio
import base64
import contextvars
import functools
import inspect
import math
import sys
import weakref
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar

from ._delay import DeferAck, RetryAfter
from ._errors import FlotillaError, PermanentError, find_error
from ._push_disconnect import Receive, asgi_disconnect, wsgi_disconnected
from ._push_verify import PushedMessage, PushVerifier
from ._tasks import first, ignore_exception, log
from ._tracing import Tracing, checked_tracing, handler_scope

_BYTES_MAX = 4 << 20  # exceeds the envelope of the largest message
_BODY_SECONDS = 5  # an ASGI server reports nothing if middleware has consumed the body
_THREADS_MAX = 1000  # the highest concurrency of a target, so that no request times out in a queue and then runs twice
_ERROR_STATUSES = frozenset(status for status in HTTPStatus if status >= 400)
_CONSUMED = "the request body was already consumed: mount the push handler before any middleware that reads it"

_Response = TypeVar("_Response")
_Send = Callable[[Any], Awaitable[None]]


class PushResponse(NamedTuple):
    """An HTTP response. A Flask or FastAPI view can return it directly."""

    body: str
    status: int
    headers: dict[str, str]


class PushHandler:
    """Verifies requests to a push target, and passes each message to `handler`, such as `Jobs.handle`.

    Returning acknowledges the message. An exception is logged and causes a retry, and its text becomes the message's
    `reason`. Returning a response whose status is not 2xx also causes a retry. See also PermanentError, RetryAfter,
    DeferAck and `PushedMessage.set_result`. If the sender disconnects, an async handler is cancelled, and a blocking
    handler should check `PushedMessage.cancelled`.

    The object is an ASGI application, and its `wsgi` method is a WSGI application. With `tracing`, the handler
    continues the sender's trace.
    """

    def __init__(
        self, handler: Callable[[PushedMessage], object], *, secret: str | Sequence[str], tracing: Tracing | None = None
    ) -> None:
        if not callable(handler):
            raise TypeError(f"handler must be callable, not {type(handler).__name__}")
        self._handler = handler
        self._tracing = checked_tracing(tracing)
        self._verifier = PushVerifier(secret)
        self._threads = ThreadPoolExecutor(_THREADS_MAX, "flotilla-push")  # it starts threads only as they are needed

    def respond(self, headers: Mapping[str, str], body: bytes | str) -> PushResponse:
        """Handle a request, given its raw body. Use this in a Flask view, or in another blocking view."""
        environ = getattr(headers, "environ", {})  # Flask's headers are a view of it
        return _for_view(self._respond(headers, body, _reject_awaitable, environ))

    async def respond_with(
        self,
        response_class: Callable[..., _Response],
        headers: Mapping[str, str],
        body: bytes | str,
        receive: Receive | None = None,
    ) -> _Response:
        """Handle a request in an async view, and return the framework's response. A blocking handler runs in a thread.

        `response_class` is FastAPI's `Response`, Django's `HttpResponse`, or anything else that accepts the body and
        the keywords `headers` and `status` (or `status_code`). `receive` is FastAPI's `request.receive`, which reports
        a disconnect. Django cancels the view instead.
        """
        status = "status_code" if "status_code" in inspect.signature(response_class).parameters else "status"
        response = await self._respond_async(headers, body, receive)
        return response_class(response.body, headers=response.headers, **{status: response.status})

    def aws_lambda(self, event: Mapping[str, Any], context: object = None) -> dict[str, Any]:
        """Handle an event from a Lambda function URL or API Gateway. Use this method as the function's handler."""
        body = event.get("body") or ""
        raw = base64.b64decode(body) if event.get("isBase64Encoded") else body
        response = self._respond(event.get("headers") or {}, raw, lambda work: self._loop.run_until_complete(work), {})
        # Lambda responds with 200 to a result without statusCode, which would acknowledge a failed message.
        return {"statusCode": response.status, "headers": response.headers, "body": response.body}

    def wsgi(self, environ: Mapping[str, Any], start_response: Callable[..., object]) -> list[bytes]:
        """Handle a WSGI request."""
        headers = {name[5:].replace("_", "-"): value for name, value in environ.items() if name.startswith("HTTP_")}
        body = _read_wsgi(environ) if environ["REQUEST_METHOD"] == "POST" else _wrong_method()
        response = body if isinstance(body, PushResponse) else self._respond(headers, body, _reject_awaitable, environ)
        start_response(f"{response.status} {HTTPStatus(response.status).phrase}", list(response.headers.items()))
        return [response.body.encode(errors="replace")]

    async def __call__(self, scope: Mapping[str, Any], receive: Receive, send: _Send) -> None:
        """Handle an ASGI request."""
        if scope["type"] != "http":
            raise ValueError(f"a push handler does not support {scope['type']}")  # servers then skip lifespan events
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]}
        body = await _read_asgi(receive) if scope["method"] == "POST" else _wrong_method()
        response = body if isinstance(body, PushResponse) else await self._respond_async(headers, body, receive)
        await _send_asgi(response, send)

    @functools.cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        """The event loop of all Lambda invocations, so that an application can keep its async clients between them."""
        loop = asyncio.new_event_loop()
        weakref.finalize(self, loop.close)
        return loop

    def _respond(
        self, headers: Mapping[str, str], body: bytes | str, wait: Callable[[Any], object], environ: Mapping[str, Any]
    ) -> PushResponse:
        if isinstance(message := self._accept(headers, body), PushResponse):
            return message
        message._cancellation.disconnected = functools.partial(wsgi_disconnected, environ)
        try:
            with handler_scope(self._tracing, message.attributes):
                result = self._handler(message)
                _check_result(wait(result) if inspect.isawaitable(result) else result)
        except Exception as error:
            return _stopped() if message._cancellation.seen else _response_to(error, message)
        return _stopped() if message._cancellation.seen else _success(message)

    async def _respond_async(
        self, headers: Mapping[str, str], body: bytes | str, receive: Receive | None = None
    ) -> PushResponse:
        if isinstance(message := self._accept(headers, body), PushResponse):
            return message
        handling = asyncio.create_task(self._handle(message))
        handling.add_done_callback(ignore_exception)
        disconnect = asyncio.create_task(asgi_disconnect(receive))
        try:
            await first(handling, disconnect)
        finally:  # also if the framework cancels the view
            disconnect.cancel()
            if stopped := handling.cancel():
                message._cancellation.disconnected = lambda: True
        await first(handling)
        return _stopped() if stopped else handling.result()

    async def _handle(self, message: PushedMessage) -> PushResponse:
        try:
            with handler_scope(self._tracing, message.attributes):
                call = functools.partial(contextvars.copy_context().run, self._handler, message)
                # Jobs.handle can block or return a coroutine, depending on the job.
                result = await asyncio.get_running_loop().run_in_executor(self._threads, call)
                _check_result(await result if inspect.isawaitable(result) else result)
        except Exception as error:
            return _response_to(error, message)
        return _success(message)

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


async def _read_asgi(receive: Receive) -> bytes | PushResponse:
    body, more = bytearray(), True
    while more and len(body) <= _BYTES_MAX:
        try:
            event = await asyncio.wait_for(receive(), _BODY_SECONDS)
        except asyncio.TimeoutError:
            return _failure(408, "timed out reading the request body") if body else _failure(500, _CONSUMED)
        body += event.get("body", b"")
        more = event.get("more_body", False)
    return bytes(body)


async def _send_asgi(response: PushResponse, send: _Send) -> None:
    encoded = [(name.lower().encode(), value.encode()) for name, value in response.headers.items()]
    await send({"type": "http.response.start", "status": response.status, "headers": encoded})
    await send({"type": "http.response.body", "body": response.body.encode(errors="replace")})


class _StarletteResponse(PushResponse):
    """The methods with which a PushResponse acts as a Starlette response. See `_for_view`."""

    background: Callable[[], Awaitable[None]] | None = None

    def __init__(self, *fields: object) -> None:
        self.status_code = self.status  # Starlette's constructor is skipped, because it would assign the tuple's fields

    def __reduce__(self) -> tuple[type[PushResponse], tuple[object, ...]]:
        return PushResponse, tuple(self)

    async def __call__(self, scope: Mapping[str, Any], receive: Receive, send: _Send) -> None:
        await _send_asgi(self, send)
        if self.background is not None:
            await self.background()


def _for_view(response: PushResponse) -> PushResponse:
    """Return an equal tuple that is also a Starlette response, if the application uses Starlette.

    FastAPI sends any other return value as JSON with status 200, which would acknowledge a failed message.
    """
    starlette_class = getattr(sys.modules.get("starlette.responses"), "Response", None)
    return _combined_with(starlette_class)(*response) if starlette_class else response


@functools.cache
def _combined_with(starlette_class: type) -> type[PushResponse]:
    return type("PushResponse", (_StarletteResponse, starlette_class), {})


def _reject_awaitable(work: object) -> None:
    if inspect.iscoroutine(work):
        work.close()
    raise TypeError("the handler is a coroutine function: use ASGI or respond_with")


def _check_result(result: Any) -> None:
    """Raise the equivalent exception if the handler returned an HTTP response that does not acknowledge the message.

    The status is not passed on, because a 410 or 429 from another service would stop or slow down the whole target.
    """
    status, headers = _status_of(result)
    if inspect.isgenerator(result) or inspect.isasyncgen(result) or isinstance(status, int) and _is_streamed(result):
        raise TypeError("the handler returned a stream, which is never run: finish the work before returning")
    if not isinstance(status, int):
        return
    values = {name.lower(): str(value) for name, value in dict(headers or {}).items()}
    if 200 <= status < 300:
        if (seconds := values.get("flotilla-defer-ack", "")).isdecimal():
            raise DeferAck(int(seconds))
        return
    text = f"the handler returned a response with status {status}"
    if values.get("flotilla-no-retry") == "true":
        raise PermanentError(text)
    if (seconds := values.get("retry-after", "")).isdecimal():
        raise RetryAfter(int(seconds), text)
    raise RuntimeError(text)


def _status_of(result: Any) -> tuple[object, Any]:
    """Return the status and headers of a Lambda result, a Flask tuple or a response object."""
    if isinstance(result, Mapping):
        return result.get("statusCode"), result.get("headers")
    if isinstance(result, PushResponse):
        return result.status, result.headers
    # Other numbers are more likely to be data, such as a row that the handler happens to return.
    if type(result) is tuple and len(result) in (2, 3) and isinstance(result[1], int) and result[1] in _ERROR_STATUSES:
        if len(result) == 2 or isinstance(result[2], Mapping):
            return result[1], result[2] if len(result) == 3 else None
    return getattr(result, "status_code", None), getattr(result, "headers", None)


def _is_streamed(response: object) -> bool:
    """Report whether a response of Starlette, Django or Flask produces its body only while it is sent."""
    flags = (getattr(response, name, None) is True for name in ("streaming", "is_streamed"))
    return hasattr(response, "body_iterator") or any(flags)


def _success(message: PushedMessage) -> PushResponse:
    if not message._results:
        return PushResponse("", 204, {})
    headers = {"Content-Type": "text/plain; charset=utf-8", "Flotilla-Result": "body"}
    return PushResponse(message._results[0].decode(), 200, headers)


def _stopped() -> PushResponse:
    return _failure(500, "the handler was cancelled, because the sender disconnected")


def _response_to(error: Exception, message: PushedMessage) -> PushResponse:
    permanent = find_error(error, PermanentError)
    if permanent is None and (deferred := find_error(error, DeferAck)):
        return PushResponse("", 202, {"Flotilla-Defer-Ack": str(max(1, math.ceil(deferred.seconds)))})
    if permanent is None and (retry := find_error(error, RetryAfter)):  # 429 or 503 would slow down the whole target
        return _failure(500, str(retry), {"Retry-After": str(max(1, math.ceil(retry.seconds)))})
    log.error("the handler failed for message %d of queue %r", message.id, message.queue, exc_info=error)
    if permanent is not None:
        return _failure(422, str(permanent), {"Flotilla-No-Retry": "true"})
    return _failure(500, f"{type(error).__name__}: {error}")


def _wrong_method() -> PushResponse:
    return _failure(405, "a push target accepts only POST", {"Allow": "POST"})


def _failure(status: int, text: str, headers: Mapping[str, str] | None = None) -> PushResponse:
    return PushResponse(text, status, {"Content-Type": "text/plain; charset=utf-8", **(headers or {})})
