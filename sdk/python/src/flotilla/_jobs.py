"""Typed jobs. A job is a message with a JSON body and a "kind" attribute, as in the other SDKs."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

from ._codec import Codec
from ._errors import PermanentError
from ._wire import Data, Json, to_bytes

Args = TypeVar("Args")
Handler = TypeVar("Handler", bound=Callable[..., object])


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
        self._codec = Codec(args, f"job kind {name!r}")

    def __call__(self, args: Args) -> Job:
        return Job(self.name, self._codec.encode(args))

    def _decode(self, body: bytes) -> Args:
        try:
            return self._codec.decode(body)
        except (TypeError, ValueError) as error:
            raise PermanentError(f"invalid arguments for job kind {self.name!r}: {error}") from error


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
        dead-lettered immediately.
        """
        name = message.attributes.get("kind", "")
        if name not in self._handlers:
            raise LookupError(f"no handler for job kind {name!r}; registered: {', '.join(sorted(self._handlers))}")
        kind, function = self._handlers[name]
        return function(kind._decode(message.body), message)


def message_content(body: Data | Job, attributes: Mapping[str, str] | None) -> Json:
    if isinstance(body, Job):
        return message_content(body.body, {**(attributes or {}), "kind": body.kind})
    return {"body": to_bytes(body, "body"), "attributes": attributes}
