"""Live views, which are in-memory copies of the keys with a prefix."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from ._calls import Caller, RetryLoop
from ._entry import Entry, entry_of
from ._errors import FlotillaError, InvalidError, timed_out
from ._handles import AsyncRunning, Feed, inherited, limit_of
from ._tasks import Interrupted, backoff, exponential, fire, first, ignore_exception, notify, signal, until
from ._watch import Change, Watch
from ._wire import Data, Duration, Json, int_of, to_bytes

_OVERHEAD_BYTES = 64  # counted for each entry, as in the Go SDK
_RESUME_SECONDS = 2  # how long the first read in a forked process waits for the server
_EVENT_SECONDS = 0.1  # how long wait_revision relies on the watch before it asks the server


class AsyncLiveKeys(AsyncRunning):
    """An automatically updated copy of the keys with a prefix. Reading it makes no request.

    Transactions are applied atomically. During an outage and after `close`, the last known entries remain available.
    If the missed changes have been compacted, the keys are read again.
    """

    def __init__(
        self,
        caller: Caller,
        keys: Json,
        pages: Callable[[], AsyncIterator[Json]],
        bytes_max: int,
        on_change: Callable[[AsyncLiveKeys], object] | None,
    ) -> None:
        super().__init__(caller)
        self._keys = keys
        self._pages = pages
        self._bytes_max = bytes_max
        self._on_change = on_change
        # Other threads read this without a lock. Each batch of changes is therefore a single dict.update, which is
        # atomic, with None for a deleted key.
        self._entries: dict[str, Entry | None] = {}
        self._bytes = 0
        self._revision = 0
        self._loaded = signal()
        self._advanced = signal()
        self._watching = False
        self._most_read = 0  # a read that starts over makes no progress until it has more keys than this
        self._progress_at = self._tasks.loop.time()

    def get(self, key: Data) -> Entry | None:
        """Return a key's entry, or None."""
        return self._current.get(to_bytes(key, "key").decode(errors="surrogateescape"))

    def entries(self) -> list[Entry]:
        """Return a consistent snapshot of all entries, sorted by key."""
        return sorted(filter(None, self._current.copy().values()), key=lambda entry: to_bytes(entry.key, "key"))

    @property
    def revision(self) -> int:
        """The revision up to which all changes have been applied."""
        return self._revision

    @property
    def error(self) -> Exception | None:
        """Why updates have stopped. It is None while they continue, and after `close`."""
        return self._error

    async def wait_revision(self, revision: int, timeout: Duration | None = None) -> bool:
        """Wait until the copy includes a revision, such as that of your own write or transaction.

        Return False if the timeout expires or the copy is closed first. Raise `error` if updates have failed.
        """
        if self._tasks.forked:
            raise inherited()
        limit = limit_of(timeout)
        if self._revision < revision:
            with contextlib.suppress(Interrupted):
                await until(self._reach(revision), self._ended, timeout=limit)
        if self._revision < revision:
            await self.wait(0)
        return self._revision >= revision

    def __repr__(self) -> str:
        return f"<LiveKeys {self._prefix!r}>"

    @property
    def _prefix(self) -> str:
        return str(self._keys["prefix"].decode(errors="replace"))

    @property
    def _current(self) -> dict[str, Entry | None]:
        if self._tasks.forked:
            raise inherited()  # rather than entries that silently never change
        return self._entries

    async def _begin(self) -> None:
        self._start(self._run())
        try:
            # The timeout applies to each page and to the start of the watch, but not to on_change.
            while not (self._watching or self._ended.done()):
                if (left := self._progress_at + self._caller.timeout - self._tasks.loop.time()) <= 0:
                    break
                await first(self._loaded, self._ended, timeout=left)
            if self._watching:
                await first(self._loaded, self._ended)
            if not self._loaded.done():
                raise self._error or self._caller.shared.state.error or timed_out(sent=False)
        except BaseException:
            fire(self._stopping)
            raise

    async def _reach(self, revision: int) -> None:
        """Wait for a revision. If it has changed none of the keys, the watch reports it only many seconds later."""
        timeouts = 0
        while self._revision < revision:
            await first(advanced := self._advanced, timeout=exponential(_EVENT_SECONDS, float("inf"), timeouts))
            if not advanced.done():
                timeouts += 1
                with contextlib.suppress(FlotillaError, Interrupted):  # the watch reports lasting errors
                    await until(self._skip_unchanged(), advanced)

    async def _skip_unchanged(self) -> None:
        """Advance to the server's revision if it has as many keys as the copy, and none of them is newer."""
        known = self._revision
        request = {"keys": self._keys, "minModRevision": known + 1, "limit": 1, "keysOnly": True, "countTotal": True}
        newer = await self._caller.read("KVService/Range", request)
        same = not newer.get("kvs") and not newer.get("more") and int_of(newer, "count") == len(self._entries)
        if same and self._revision == known:
            self._advance(max(known, int_of(newer, "readRevision")))

    def _functions(self) -> list[object]:
        return [self._on_change]

    async def _resume(self) -> None:
        """Restart in a forked process. The inherited entries are used until the keys have been read again."""
        if self._tasks.forked and not (self._stopping.done() or self._ended.done()):
            self._loaded, self._advanced = signal(), signal()
            super().__init__(self._caller)
            self._start(self._run())
        if not self._tasks.forked:
            await first(self._loaded, self._ended, timeout=_RESUME_SECONDS)

    async def _run(self) -> None:
        following = asyncio.create_task(self._follow())
        following.add_done_callback(ignore_exception)
        try:
            await first(following, self._stopping)
        finally:
            following.cancel()
        await first(following)  # on_change must not be running once close has returned
        if not following.cancelled():
            following.result()

    async def _follow(self) -> None:
        reloads = 0
        while True:
            try:
                await self._load_and_watch()
            except FlotillaError as error:
                # The keys are read again after a long outage, or after an older backup was restored.
                if error.reason not in ("REVISION_COMPACTED", "REVISION_IN_FUTURE"):
                    raise
            reloads += 1
            await self._tasks.sleep(backoff(reloads + 3))

    async def _load_and_watch(self) -> None:
        worked = self._revision != 0
        self._entries, self._bytes, revision = await RetryLoop(self._link, worked=worked).retry(self._read)
        self._advance(revision)
        watch = Watch(self._caller, {"range": self._keys}, revision + 1, resumes=True)
        unreported = True  # on_change waits for the watch, so that it is not called if watching is not permitted

        async def receive(changes: Iterable[Change]) -> None:
            nonlocal unreported
            self._watching = True
            # After _skip_unchanged, the copy is ahead of the watch.
            changed = self._apply(change for change in changes if change.revision > self._revision)
            self._advance(max(self._revision, watch.revision))
            self._check_size(self._bytes)
            if (changed or unreported) and self._on_change is not None:
                await notify(self._on_change, self)
            unreported = False
            fire(self._loaded)

        await watch.run(_Receiver(receive), worked=worked)

    async def _read(self) -> tuple[dict[str, Entry | None], int, int]:
        entries: dict[str, Entry | None] = {}
        size = 0
        async for page in self._pages():
            for entry in map(entry_of, page.get("kvs", ())):
                entries[entry.key] = entry
                size += _size(entry)
            self._check_size(size)
            if len(entries) > self._most_read:
                self._most_read, self._progress_at = len(entries), self._tasks.loop.time()
        return entries, size, int_of(page, "readRevision")

    def _apply(self, changes: Iterable[Change]) -> bool:
        latest = {change.key: change.entry for change in changes}
        self._bytes += sum(_size(entry) - _size(self._entries.get(key)) for key, entry in latest.items())
        self._entries.update(latest)
        for key, entry in latest.items():
            if entry is None:
                del self._entries[key]
        return bool(latest)

    def _advance(self, revision: int) -> None:
        self._revision = revision
        advanced, self._advanced = self._advanced, signal()
        fire(advanced)

    def _check_size(self, size: int) -> None:
        if size > self._bytes_max:
            problem = f"the keys with prefix {self._prefix!r} exceed {self._bytes_max} bytes"
            raise InvalidError(f"{problem}: use a narrower prefix, or raise bytes_max", "TOO_LARGE")


class _Receiver(Feed[Change]):
    """Passes each batch of changes to a function. A batch never contains only part of a transaction."""

    def __init__(self, receive: Callable[[Iterable[Change]], Awaitable[None]]) -> None:
        super().__init__()
        self._receive = receive

    async def extend(self, items: Iterable[Change]) -> None:
        await self._receive(items)


def _size(entry: Entry | None) -> int:
    return 0 if entry is None else len(to_bytes(entry.key, "key")) + len(entry.value) + _OVERHEAD_BYTES
