"""Typed jobs. A job is a message with a JSON body and a "kind" attribute, as in the other SDKs."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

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
        self._class: Any = args
        self._is_model = hasattr(args, "model_validate_json")
        if not self._is_model and not dataclasses.is_dataclass(args):
            raise TypeError(f"args must be a dataclass or a Pydantic model, not {args!r}")

    def __call__(self, args: Args) -> Job:
        value: Any = args
        if not isinstance(value, self._class):
            raise TypeError(f"job kind {self.name!r} requires {self._class.__name__}, not {type(args).__name__}")
        if self._is_model:
            return Job(self.name, value.model_dump_json(by_alias=True))
        # Unlike dataclasses.asdict, this rejects nested dataclasses, which would be decoded as dictionaries.
        return Job(self.name, json.dumps({name: getattr(args, name) for name in self._fields()}, allow_nan=False))

    def _decode(self, body: bytes) -> Any:
        try:
            if self._is_model:
                return self._class.model_validate_json(body)
            if not isinstance(values := json.loads(body), dict):
                raise TypeError("expected a JSON object")
            # Unknown fields are ignored, because the sender may be newer.
            return self._class(**{name: values[name] for name in self._fields() if name in values})
        except (TypeError, ValueError) as error:
            raise PermanentError(f"invalid arguments for job kind {self.name!r}: {error}") from error

    def _fields(self) -> list[str]:
        return [field.name for field in dataclasses.fields(self._class) if field.init]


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
