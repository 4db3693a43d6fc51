"""The JSON encoding of typed jobs and typed values."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Generic, TypeVar, cast

from ._errors import InvalidError
from ._merge import count_hidden, merge, text_of, tree_of

T = TypeVar("T")


class Codec(Generic[T]):
    """Encodes and decodes a Pydantic model, or a dataclass whose fields are plain JSON values.

    It decodes whatever it has encoded, and raises InvalidError unless the result equals the original.
    """

    def __init__(self, kind: type[T], owner: str) -> None:
        """`owner` names the user of the codec in errors."""
        self._class: Any = kind
        self._owner = owner
        self._is_model = _is_model(kind)
        if not self._is_model and not dataclasses.is_dataclass(kind):
            raise TypeError(f"{owner} requires a dataclass or a Pydantic model, not {kind!r}")

    def encode(self, value: Any) -> str:
        return self._first_equal(value, (self._dump(value, style) for style in self._styles(by_alias=True)))

    def decode(self, data: bytes) -> T:
        """Raise TypeError or ValueError if the data does not match the class."""
        if self._is_model:
            return cast(T, self._class.model_validate_json(data))
        if not isinstance(values := json.loads(data), dict):
            raise TypeError("expected a JSON object")
        # Unknown fields are ignored, because the writer may be newer.
        return cast(T, self._class(**{name: values[name] for name in self._fields() if name in values}))

    def updater(self, data: bytes, current: T) -> Callable[[T], str]:
        """Return a function that applies the difference between `current` and a new value to the stored data."""
        stored = tree_of(data)
        # These are encoded now, because the caller may modify `current`.
        styles = self._styles(by_alias=True) + (self._styles(by_alias=False) if self._is_model else [])
        befores = [(style, tree_of(self._dump(current, style))) for style in styles]
        # A model can accept both its aliases and its field names. Keep to those that are stored.
        least = min(befores, key=lambda before: count_hidden(stored, before[1]))[0].get("by_alias")
        befores = [(style, before) for style, before in befores if style.get("by_alias") == least]

        def merged(value: T) -> Iterator[str]:
            for style, before in befores:
                yield text_of(merge(stored, before, tree_of(self._dump(value, style))))

        return lambda value: self._first_equal(value, merged(value))

    def _styles(self, *, by_alias: bool) -> list[dict[str, bool]]:
        """Return the options of `model_dump_json` to try. `round_trip` omits computed fields, which others may read."""
        return [{"by_alias": by_alias}, {"by_alias": by_alias, "round_trip": True}] if self._is_model else [{}]

    def _dump(self, value: Any, style: dict[str, bool]) -> str:
        if not isinstance(value, self._class):
            raise TypeError(f"{self._owner} requires {self._class.__name__}, not {type(value).__name__}")
        if self._is_model:
            return str(value.model_dump_json(**style))
        # Unlike dataclasses.asdict, this rejects nested dataclasses, which would be decoded as dictionaries.
        return json.dumps({name: getattr(value, name) for name in self._fields()}, **_COMPACT)

    def _first_equal(self, value: T, texts: Iterable[str]) -> str:
        """Return the first text that decodes to the value. Errors name fields but no values, which can be secrets."""
        for text in texts:
            data = text.encode(errors="backslashreplace")  # a lone surrogate becomes its JSON escape
            try:
                json.loads(data, parse_constant=int)  # rejects NaN and Infinity, which other languages cannot read
                path = _difference(value, self.decode(data), self._class.__name__)
            except (TypeError, ValueError):
                problem = f"the JSON of this {self._class.__name__} could not be read back"
                continue
            if path is None:
                return data.decode()
            problem = f"{path} would be read back as a different value"
        raise InvalidError(f"{self._owner}: {problem}: {_ADVICE[self._is_model]}", "INVALID_FIELD")

    def _fields(self) -> list[str]:
        return [field.name for field in dataclasses.fields(self._class) if field.init]


_COMPACT: dict[str, Any] = {"ensure_ascii": False, "separators": (",", ":")}
_ADVICE = {
    True: "check for infinities, excluded fields, one-way aliases, and secrets without a field_serializer",
    False: "use finite numbers, lists instead of tuples, and str keys",
}


def _is_model(kind: object) -> bool:
    return hasattr(kind, "model_validate_json")


def _members(value: Any) -> dict[Any, Any] | None:
    """Return the parts of a container that are expected to be stored, which excludes private attributes."""
    if isinstance(value, dict) or _is_model(value):
        return dict(iter(value.items() if isinstance(value, dict) else value))
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value) if field.compare}
    return dict(enumerate(value)) if isinstance(value, (list, tuple)) else None


def _difference(wanted: Any, got: Any, path: str) -> str | None:
    """Return the path of a part that differs, or None."""
    if wanted == got:
        return None
    ours, theirs = _members(wanted), _members(got)
    if ours is None or theirs is None or any(isinstance(wanted, t) != isinstance(got, t) for t in (list, tuple, dict)):
        return path
    for name in {**ours, **theirs}:
        if name not in ours or name not in theirs:
            return f"{path}.{name}"
        if found := _difference(ours[name], theirs[name], f"{path}.{name}"):
            return found
    return None
