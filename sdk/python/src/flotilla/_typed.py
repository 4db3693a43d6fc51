"""Typed JSON values."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Generic, TypeVar

from ._calls import Caller
from ._codec import Codec
from ._direct import any_thread
from ._entry import Entry, EntryWithTTL
from ._errors import ConflictError, InvalidError
from ._kv import AsyncKV
from ._lease import AsyncLease
from ._tasks import backoff, invoke
from ._wire import Data, Duration, Fence, to_bytes

T = TypeVar("T")

_BACKOFF_SECONDS_MAX = 0.25


@dataclass(frozen=True)
class TypedEntry(Generic[T]):
    """A key's decoded value."""

    value: T
    revision: int


@dataclass(frozen=True)
class TypedEntryWithTTL(TypedEntry[T]):
    """A key's decoded value and its remaining time."""

    remaining: timedelta | None
    """The time until the key's TTL or lease expires, or None if the key does not expire."""


class AsyncTypedKV(Generic[T]):
    """Reads and writes JSON values of one class. A stored value that does not match raises InvalidError.

    The class is a Pydantic model, or a dataclass whose fields are plain JSON values. Only Pydantic checks field types.
    A write raises InvalidError if its value would not be read back equal.
    """

    def __init__(self, caller: Caller, kind: type[T]) -> None:
        self._caller = caller
        self._kv = AsyncKV(caller)
        self._codec = Codec(kind, "typed_kv")

    @any_thread
    async def get(self, key: Data, *, revision: int | None = None, serializable: bool = False) -> TypedEntry[T] | None:
        """Return a key's value and revision, or None. See `KV.get`."""
        entry = await self._kv.get(key, revision=revision, serializable=serializable)
        return None if entry is None else TypedEntry(self._decode(entry), entry.revision)

    @any_thread
    async def get_with_ttl(self, key: Data) -> TypedEntryWithTTL[T] | None:
        """Return a key's value with its remaining time, or None. See `KV.get_with_ttl`."""
        return self._with_ttl(await self._kv.get_with_ttl(key))

    @any_thread
    async def extend_ttl(
        self, key: Data, ttl: Duration | None = None, *, fence: Fence | None = None
    ) -> TypedEntryWithTTL[T] | None:
        """Restart a key's TTL and return its value, or None. See `KV.extend_ttl`."""
        return self._with_ttl(await self._kv.extend_ttl(key, ttl, fence=fence))

    @any_thread
    async def put(
        self,
        key: Data,
        value: T,
        *,
        ttl: Duration | None = None,
        lease: AsyncLease | int | None = None,
        keep_lease: bool = False,
        if_revision: int | None = None,
        if_absent: bool = False,
        if_exists: bool = False,
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> int:
        """Write a key and return the revision. See `KV.put`."""
        return await self._kv.put(
            key,
            self._codec.encode(value),
            ttl=ttl,
            lease=lease,
            keep_lease=keep_lease,
            if_revision=if_revision,
            if_absent=if_absent,
            if_exists=if_exists,
            fence=fence,
            request_id=request_id,
        )

    async def update(
        self,
        key: Data,
        change: Callable[[T | None], T | Awaitable[T]],
        *,
        ttl: Duration | None = None,
        if_exists: bool = False,
        fence: Fence | None = None,
    ) -> TypedEntry[T]:
        """Replace a value with the result of `change`, which gets None if the key does not exist.

        If another write comes first, `change` is called again, so it should have no side effects. If conflicts continue
        until the client's timeout, this raises ConflictError.

        Whatever `change` leaves alone keeps its stored value, including the fields that the class lacks. If that is not
        possible, this raises InvalidError. It does not recreate a key that had a TTL or a lease as a permanent key.
        Without `ttl`, it raises ConflictError with the reason KEY_NOT_FOUND while the namespace's history has that key.

        :param ttl: a new TTL. By default, the key keeps its lease, or its TTL and deadline.
        :param if_exists: raise that error instead of creating the key.
        """
        deadline, conflicts = time.monotonic() + self._caller.timeout, 0
        had_lease = False
        while True:
            current = await self._kv.get(key)
            if current is None and (if_exists or (ttl is None and (had_lease or await self._had_lease(key)))):
                advice = "" if if_exists else ": it had a TTL or a lease, so set ttl or use put to create it again"
                raise ConflictError(f"key {key!r} does not exist{advice}", "KEY_NOT_FOUND")
            had_lease = current is not None and current.lease is not None
            old: T | None = None
            encode: Callable[[T], str] = self._codec.encode
            if current is not None:
                old = self._decode(current)
                encode = self._codec.updater(current.value, old)
            value = await invoke(change, old)
            text = encode(value)
            try:
                if current is None:
                    revision = await self._kv.put(key, text, ttl=ttl, if_absent=True, fence=fence)
                else:
                    revision = await self._kv.put(
                        key, text, ttl=ttl, keep_lease=ttl is None, if_revision=current.revision, fence=fence
                    )
                return TypedEntry(value, revision)
            except ConflictError as error:
                if error.reason == "KEY_EXISTS" and error.outcome_unknown:
                    raise  # a delayed attempt could still succeed if the key is deleted
                conflicts += 1
                delay = backoff(conflicts, _BACKOFF_SECONDS_MAX)
                if time.monotonic() + delay >= deadline:
                    raise
            await self._caller.link.tasks.sleep(delay)

    async def _had_lease(self, key: Data) -> bool:
        """Return whether a missing key had a TTL or a lease. A 0.5.0 server cannot tell."""
        return "hadLease" in await self._caller.read("KVService/GetWithTTL", {"key": to_bytes(key, "key")})

    def _with_ttl(self, entry: EntryWithTTL | None) -> TypedEntryWithTTL[T] | None:
        return None if entry is None else TypedEntryWithTTL(self._decode(entry), entry.revision, entry.remaining)

    def _decode(self, entry: Entry) -> T:
        try:
            return self._codec.decode(entry.value)
        except (TypeError, ValueError) as error:
            raise InvalidError(f"invalid value of key {entry.key!r}: {error}", "INVALID_FIELD") from error
