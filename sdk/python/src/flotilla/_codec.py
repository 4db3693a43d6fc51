"""The JSON encoding of typed jobs and typed values."""

from __future__ import annotations

import dataclasses
import json
from typing import Any, Generic, TypeVar, cast

T = TypeVar("T")


class Codec(Generic[T]):
    """Encodes and decodes a Pydantic model, or a dataclass whose fields are plain JSON values."""

    def __init__(self, kind: type[T], owner: str, *, compact: bool = False) -> None:
        """`owner` names the user of the codec in errors."""
        self._class: Any = kind
        self._owner = owner
        self._separators = (",", ":") if compact else None
        self._is_model = hasattr(kind, "model_validate_json")
        if not self._is_model and not dataclasses.is_dataclass(kind):
            raise TypeError(f"{owner} requires a dataclass or a Pydantic model, not {kind!r}")

    def encode(self, value: Any) -> str:
        if not isinstance(value, self._class):
            raise TypeError(f"{self._owner} requires {self._class.__name__}, not {type(value).__name__}")
        if self._is_model:
            return str(value.model_dump_json(by_alias=True))
        # Unlike dataclasses.asdict, this rejects nested dataclasses, which would be decoded as dictionaries.
        values = {name: getattr(value, name) for name in self._fields()}
        return json.dumps(values, allow_nan=False, separators=self._separators)

    def decode(self, data: bytes) -> T:
        """Raise TypeError or ValueError if the data does not match the class."""
        if self._is_model:
            return cast(T, self._class.model_validate_json(data))
        if not isinstance(values := json.loads(data), dict):
            raise TypeError("expected a JSON object")
        # Unknown fields are ignored, because the writer may be newer.
        return cast(T, self._class(**{name: values[name] for name in self._fields() if name in values}))

    def _fields(self) -> list[str]:
        return [field.name for field in dataclasses.fields(self._class) if field.init]
