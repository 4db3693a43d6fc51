"""Typed jobs. A job is a message with a JSON body and a "kind" attribute, as in the other SDKs."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Generic, TypeVar

from ._codec import Codec
from ._errors import InvalidError, PermanentError
from ._wire import Data, Json, to_bytes

Args = TypeVar("Args")
Returned = TypeVar("Returned")
Handler = TypeVar("Handler", bound=Callable[..., object])

_RESULT_BYTES_MAX = 16 << 10


class InvalidResultError(InvalidError, PermanentError):
    """A result cannot be stored. The job is dead-lettered, because a retry would repeat the work."""


@dataclasses.dataclass(frozen=True, slots=True)
class Job:
    """An encoded job. Pass it as the body to `Queue.send`, `txn.send` or `Schedules.put`."""

    kind: str
    body: str


class JobKind(Generic[Args]):
    """A kind of job and the class of its arguments. Call it with the arguments to make a Job.

    The class is a Pydantic model, or a dataclass whose fields are plain JSON values. Only Pydantic checks field types.
    """

    def __init__(self, name: str, args: type[Args]) -> None:
        self.name = name
        self._args = args
        self._codec = Codec(args, f"job kind {name!r}")

    def __call__(self, args: Args) -> Job:
        return Job(self.name, self._codec.encode(args))

    def returning(self, result: type[Returned]) -> JobKindWithResult[Args, Returned]:
        """Return the same kind with a result class, which is also a Pydantic model or a dataclass."""
        return JobKindWithResult(self.name, self._args, result)

    def _decode(self, body: bytes) -> Args:
        try:
            return self._codec.decode(body)
        except (TypeError, ValueError) as error:
            raise PermanentError(f"invalid arguments for job kind {self.name!r}: {error}") from error


class JobKindWithResult(JobKind[Args], Generic[Args, Returned]):
    """A kind of job whose handler returns a result, which is stored as JSON. See `Queue.job_result`."""

    def __init__(self, name: str, args: type[Args], result: type[Returned]) -> None:
        super().__init__(name, args)
        self._result_codec = Codec(result, f"the result of job kind {name!r}")

    def _store(self, message: Any, returned: object) -> Awaitable[None] | None:
        if inspect.isawaitable(returned):
            return self._store_awaited(message, returned)
        try:
            encoded = self._result_codec.encode(returned)
        except (TypeError, ValueError) as error:
            raise InvalidResultError(str(error), "INVALID_FIELD") from error
        message.set_result(encoded)
        return None

    async def _store_awaited(self, message: Any, returned: Awaitable[object]) -> None:
        self._store(message, await returned)


class Jobs:
    """Dispatches jobs to handlers by kind."""

    def __init__(self) -> None:
        self._handlers: dict[str, tuple[JobKind[Any], Callable[..., object]]] = {}

    def handler(self, kind: JobKind[Any]) -> Callable[[Handler], Handler]:
        """Return a decorator that registers the kind's handler, which is called with the arguments and the message."""

        def register(function: Handler) -> Handler:
            self._handlers[kind.name] = kind, function
            return function

        return register

    def handle(self, message: Any) -> object:
        """Run a job's handler. Pass this method to `PushHandler` or `Queue.consume`.

        A job of an unknown kind is retried, because a newer worker may support it. A job with invalid arguments is
        dead-lettered immediately. The handler's return value is stored only if the kind has a result class.
        """
        name = message.attributes.get("kind", "")
        if name not in self._handlers:
            raise LookupError(f"no handler for job kind {name!r}; registered: {', '.join(sorted(self._handlers))}")
        kind, function = self._handlers[name]
        returned = function(kind._decode(message.body), message)
        return kind._store(message, returned) if isinstance(kind, JobKindWithResult) else returned


def checked_result(result: Data, *, too_late: bool) -> bytes:
    """Encode a job's result. `too_late` means that its message was already settled without a result."""
    if len(encoded := to_bytes(result, "result")) > _RESULT_BYTES_MAX:
        text = "the job's result is larger than 16 KiB: store it elsewhere, and return its location"
        raise InvalidResultError(text, "TOO_LARGE")
    if too_late and encoded:
        text = "result: it was set after the message was acknowledged or nacked, and is not stored"
        raise InvalidResultError(text, "INVALID_FIELD")
    return encoded


def message_content(body: Data | Job, attributes: Mapping[str, str] | None) -> Json:
    if isinstance(body, Job):
        return message_content(body.body, {**(attributes or {}), "kind": body.kind})
    return {"body": to_bytes(body, "body"), "attributes": attributes}
