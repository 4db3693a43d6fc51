"""The entries of the key-value store."""

from __future__ import annotations

import json
from binascii import a2b_base64
from dataclasses import dataclass, fields
from datetime import timedelta
from typing import Any

from ._wire import Json, key_of, timedelta_of


@dataclass(frozen=True, slots=True)
class Entry:
    """One version of a key."""

    key: str
    """The key. As in file names, invalid UTF-8 is decoded to surrogates, so any key can be passed back."""
    value: bytes
    revision: int
    """The revision of the write."""
    create_revision: int
    version: int
    """The number of writes since the key was created."""
    lease: int | None

    @property
    def text(self) -> str:
        return self.value.decode()

    def json(self) -> Any:
        return json.loads(self.value)


@dataclass(frozen=True, slots=True)
class EntryWithTTL(Entry):
    """A key and its remaining time."""

    remaining: timedelta | None
    """The time until the key's TTL or lease expires, or None if the key does not expire."""


def entry_of(kv: Json) -> Entry:
    # A range calls this for each key. Keyword arguments and the helpers of _wire.py would add to its cost.
    get = kv.get
    return Entry(
        key_of(kv["key"]),
        a2b_base64(get("value", "")),
        int(get("modRevision", 0)),
        int(get("createRevision", 0)),
        int(get("version", 0)),
        int(get("lease", 0)) or None,
    )


def entry_in(message: Json, field: str) -> Entry | None:
    return entry_of(message[field]) if field in message else None


def entry_with_ttl(response: Json) -> EntryWithTTL | None:
    if (entry := entry_in(response, "kv")) is None:
        return None
    values = {field.name: getattr(entry, field.name) for field in fields(entry)}
    return EntryWithTTL(**values, remaining=timedelta_of(response, "remainingTtl"))
