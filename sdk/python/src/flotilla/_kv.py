"""The key-value store."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from dataclasses import dataclass

from ._calls import Caller
from ._direct import any_thread
from ._entry import Entry, EntryWithTTL, entry_in, entry_of, entry_with_ttl
from ._errors import invalid
from ._handles import AsyncStream, Paged, open_stream, opens
from ._lease import AsyncLease
from ._live import AsyncLiveKeys
from ._ttl import ttl_field
from ._watch import Change, Watch
from ._wire import Data, Duration, Fence, Json, int_of, to_bytes, to_seconds

_PAGE_KEYS = 1000


@dataclass(frozen=True, slots=True)
class Sum:
    """The result of adding to a number."""

    value: int
    revision: int


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The keys of a range at one revision. Watch from `revision + 1` to avoid gaps and duplicates."""

    entries: list[Entry]
    revision: int


class AsyncKV:
    """The key-value store of a namespace.

    A range selects keys by `prefix`, `start` (inclusive) and `end` (exclusive), in byte order. If a write is repeated
    with the same `request_id` within ten minutes, it returns the original result and is not applied again.
    """

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @any_thread
    async def get(self, key: Data, *, revision: int | None = None, serializable: bool = False) -> Entry | None:
        """Return a key's entry, or None. A `serializable` read is faster in a cluster, but may be stale."""
        request = {"key": to_bytes(key, "key"), "revision": revision, "serializable": serializable or None}
        return entry_in(await self._caller.read("KVService/Get", request), "kv")

    @any_thread
    async def get_with_ttl(self, key: Data) -> EntryWithTTL | None:
        """Return a key's entry with its remaining time, or None."""
        return entry_with_ttl(await self._caller.read("KVService/GetWithTTL", {"key": to_bytes(key, "key")}))

    @any_thread
    async def extend_ttl(
        self, key: Data, ttl: Duration | None = None, *, fence: Fence | None = None
    ) -> EntryWithTTL | None:
        """Restart a key's TTL and return its entry, or None. `ttl` defaults to the key's current TTL.

        This never shortens the remaining time, changes the revision or notifies watches. A key without a TTL of its own
        is only read. Requires the read and write permissions.
        """
        request = {"key": to_bytes(key, "key"), "fence": fence, **ttl_field(ttl)}
        return entry_with_ttl(await self._caller.write("KVService/ExtendTTL", request))

    @any_thread
    async def put(
        self,
        key: Data,
        value: Data,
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
        """Write a key and return the revision. Raise ConflictError if a precondition fails.

        With `ttl`, the key is deleted that long after its last write. With `lease`, it is deleted when the lease ends.
        With `keep_lease`, the key must exist, and keeps its lease, or its TTL and deadline.
        A rejected write does not restart the TTL.
        """
        name, content = to_bytes(key, "key"), to_bytes(value, "value")
        if ttl is not None and (lease is not None or keep_lease):
            raise invalid("ttl", "cannot be combined with lease or keep_lease")
        request = {
            "key": name,
            "value": content,
            "lease": lease.id if isinstance(lease, AsyncLease) else lease,
            "ignoreLease": keep_lease or None,
            "precondition": _precondition(if_revision, if_exists, if_absent),
            "fence": fence,
        }
        return int_of(await self._caller.write("KVService/Put", {**request, **ttl_field(ttl)}, request_id), "revision")

    @any_thread
    async def set_ttl(
        self,
        key: Data,
        ttl: Duration,
        *,
        if_revision: int | None = None,
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> int:
        """Set or change a key's TTL, counted from now, and return the revision.

        This is a write that keeps the value. It raises ConflictError if the key does not exist.
        """
        request = _keeping_value(key, if_revision, fence)
        request |= ttl_field(to_seconds(ttl, "ttl"))
        return int_of(await self._caller.write("KVService/Put", request, request_id), "revision")

    @any_thread
    async def remove_ttl(
        self, key: Data, *, if_revision: int | None = None, fence: Fence | None = None, request_id: str | None = None
    ) -> int:
        """Remove a key's TTL or lease, so that it no longer expires, and return the revision.

        This is a write that keeps the value. It raises ConflictError if the key does not exist.
        """
        request = _keeping_value(key, if_revision, fence)
        return int_of(await self._caller.write("KVService/Put", request, request_id), "revision")

    @any_thread
    async def add(
        self,
        key: Data,
        delta: int = 1,
        *,
        ttl: Duration | None = None,
        if_exists: bool = False,
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> Sum:
        """Atomically add to an integer stored as decimal text. A missing key counts as 0.

        With `ttl`, a key that this call creates is deleted after that time. An existing key keeps its expiry time.
        """
        precondition = _precondition(None, if_exists)
        request = {"key": to_bytes(key, "key"), "delta": delta, "precondition": precondition, "fence": fence}
        response = await self._caller.write("KVService/Add", {**request, **ttl_field(ttl)}, request_id)
        return Sum(int_of(response, "value"), int_of(response, "revision"))

    @any_thread
    async def delete(
        self, key: Data, *, if_revision: int | None = None, fence: Fence | None = None, request_id: str | None = None
    ) -> bool:
        """Delete a key. Return whether it existed."""
        request = {"key": to_bytes(key, "key"), "precondition": _precondition(if_revision), "fence": fence}
        return int_of(await self._caller.write("KVService/Delete", request, request_id), "deleted") > 0

    @any_thread
    async def delete_range(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        fence: Fence | None = None,
        request_id: str | None = None,
    ) -> int:
        """Delete a range atomically, and return the number of deleted keys. The prefix "" matches all keys."""
        request = {"range": named_range(prefix, start, end), "fence": fence}
        return int_of(await self._caller.write("KVService/Delete", request, request_id), "deleted")

    def range(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        limit: int | None = None,
        descending: bool = False,
        keys_only: bool = False,
        revision: int | None = None,
    ) -> AsyncIterator[Entry]:
        """Iterate over a range. It is paginated automatically, and all pages are read at the same revision."""

        async def pages() -> AsyncGenerator[Iterable[Entry], None]:
            if limit is not None and limit < 0:
                raise invalid("limit", "must not be negative")
            request = {"descending": descending, "keysOnly": keys_only, "revision": revision}
            async for page in self._pages(key_range(prefix, start, end), request, limit):
                yield map(entry_of, page.get("kvs", ()))

        return Paged(pages())

    @any_thread
    async def snapshot(
        self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None
    ) -> Snapshot:
        """Return a whole range together with its revision."""
        entries: list[Entry] = []
        async for page in self._pages(key_range(prefix, start, end), {}, None):
            entries += map(entry_of, page.get("kvs", ()))
        return Snapshot(entries, int_of(page, "readRevision"))

    @any_thread
    async def count(self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None) -> int:
        """Return the number of keys in a range."""
        request = {"keys": key_range(prefix, start, end), "countOnly": True}
        return int_of(await self._caller.read("KVService/Range", request), "count")

    @opens
    async def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        start: Data | None = None,
        end: Data | None = None,
        from_revision: int | None = None,
        previous: bool = False,
    ) -> AsyncStream[Change]:
        """Iterate over every change to a key or range, once and in order. The watch resumes after outages.

        It starts at `from_revision`, or by default with changes made after this call returns. It raises CompactedError
        if the required history has been compacted.
        """
        if key is None:
            target: Json = {"range": named_range(prefix, start, end)}
        elif prefix is None and start is None and end is None:
            target = {"key": to_bytes(key, "key")}
        else:
            raise invalid("key", "cannot be combined with prefix, start or end")
        watch = Watch(self._caller, {**target, "prevKv": previous}, from_revision or 0)
        return await open_stream(self._caller, watch.run)

    @opens
    async def live(
        self, prefix: Data, *, bytes_max: int = 64 << 20, on_change: Callable[[AsyncLiveKeys], object] | None = None
    ) -> AsyncLiveKeys:
        """Return an in-memory copy of the keys with a prefix, which the client keeps up to date.

        This returns after the initial read. The client's timeout applies to each page. The copy uses one watch.

        :param bytes_max: the maximum size of the keys and values. Beyond it, updates stop with the reason TOO_LARGE.
        :param on_change: called with the copy after the initial read and after each change, one call at a time.
        """
        if bytes_max < 1:
            raise invalid("bytes_max", "must be at least 1")
        keys = {"prefix": to_bytes(prefix, "prefix")}
        live = AsyncLiveKeys(self._caller, keys, lambda: self._pages(dict(keys), {}, None), bytes_max, on_change)
        await live._begin()
        return live

    async def compact(self, revision: int) -> None:
        """Discard the history before a revision."""
        await self._caller.write("KVService/Compact", {"revision": revision})

    async def _pages(self, keys: Json, request: Json, limit: int | None) -> AsyncIterator[Json]:
        while limit != 0:
            size = min(limit or _PAGE_KEYS, _PAGE_KEYS)
            page = await self._caller.read("KVService/Range", {**request, "keys": keys, "limit": size})
            yield page
            if not page.get("more"):
                return
            if limit is not None:
                limit -= len(page["kvs"])
            request["revision"] = page["readRevision"]
            keys["end" if request.get("descending") else "start"] = page["nextKey"]


def key_range(prefix: Data | None, start: Data | None, end: Data | None) -> Json:
    bounds = {"prefix": prefix, "start": start, "end": end}
    return {name: to_bytes(bound, name) for name, bound in bounds.items() if bound is not None}


def named_range(prefix: Data | None, start: Data | None, end: Data | None) -> Json:
    """Build a range that requires an explicit bound, so that a forgotten argument cannot select all keys."""
    if not (keys := key_range(prefix, start, end)):
        raise invalid("prefix", 'is missing: pass "" for all keys')
    return keys


def _keeping_value(key: Data, revision: int | None, fence: Fence | None) -> Json:
    return {"key": to_bytes(key, "key"), "ignoreValue": True, "precondition": _precondition(revision), "fence": fence}


def _precondition(revision: int | None, exists: bool = False, absent: bool = False) -> Json | None:
    if revision is None and not exists and not absent:
        return None
    return {"modRevision": revision, "mustExist": exists, "mustNotExist": absent}
