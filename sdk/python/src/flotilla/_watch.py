"""Key watches."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator
from dataclasses import dataclass

from ._calls import Caller, RetryLoop
from ._entry import Entry, entry_in, entry_of
from ._errors import FlotillaError, QuotaError, UnavailableError
from ._handles import Feed
from ._streams import NoStream, Restart
from ._tasks import exponential
from ._wire import Json, encode, error_of_result, int_of


@dataclass(frozen=True, slots=True)
class Change:
    """A change to a key."""

    key: str
    revision: int
    entry: Entry | None
    """The new entry, or None if the key was deleted."""
    previous: Entry | None
    """The previous entry, if it existed and the watch was started with `previous=True`."""
    expired: bool = False
    """Whether the key was deleted because its TTL or lease expired."""


class Watch:
    """Tracks the position of a watch across streams."""

    def __init__(self, caller: Caller, request: Json, first: int, *, resumes: bool = False) -> None:
        """With `resumes`, the caller has seen all revisions before `first`, so a restore must fail the watch."""
        self._caller = caller
        # Progress notifications keep an idle watch ahead of compaction.
        self._request = {**request, "namespace": caller.namespace, "fragment": True, "progressNotify": True}
        self._next = first  # the next expected revision; 0 until a watch without from_revision has started
        self._reported = first - 1 if resumes else 0  # the highest revision that the server has reported
        self._slow_starts = 0  # consecutive timeouts without a message

    @property
    def revision(self) -> int:
        """The revision up to which all changes have been passed to the feed."""
        return self._next - 1

    async def run(self, feed: Feed[Change], *, worked: bool = False) -> None:
        link = self._caller.link
        retries = RetryLoop(link, worked=worked)
        spare_servers = len(self._caller.shared.settings.urls) - 1
        try:
            while True:
                server = link.endpoints.serving(self._caller.namespace)
                try:
                    await self._read(server, feed, retries)
                except Restart:
                    pass
                except FlotillaError as error:
                    self._slow_starts += error.reason == "TIMEOUT"
                    link.endpoints.failed(self._caller.namespace, server, error)
                    link.attempted(error)
                    feed.failure = error
                    if error.reason == "WRONG_SERVER" and spare_servers:
                        spare_servers -= 1
                    else:
                        await retries.back_off(error)
        finally:
            retries.stop()

    async def _read(self, server: int, feed: Feed[Change], retries: RetryLoop) -> None:
        link = self._caller.link
        if link.open_watches >= self._caller.shared.settings.watches_max:
            advice = f"the client has {link.open_watches} watches open: watch a common prefix, or raise watches_max"
            raise QuotaError(advice, "TOO_MANY_WATCHES")
        link.open_watches += 1
        try:
            try:
                await self._follow(link.watches[server].watch(self._position()), feed, retries)
            except NoStream:
                await self._follow(self._own_stream(server), feed, retries)
        finally:
            link.open_watches -= 1

    def _position(self) -> Json:
        resumes = self._reported != 0 and self._reported + 1 == self._next
        return {**self._request, "startRevision": self._next, "resumes": resumes}

    async def _own_stream(self, server: int) -> AsyncGenerator[Json, None]:
        """Yield the responses of a separate connection, until the shared stream is available."""
        link = self._caller.link
        # The timeout grows, in case all servers are slow.
        timeout = exponential(3, 12, self._slow_starts // 2) if len(link.servers) > 1 else 12
        body = encode({"watch": self._position()})
        stream = link.servers[server].stream("WatchService/WatchOne", body, timeout, link.endpoints.overtaken[server])
        async with contextlib.aclosing(stream) as messages:
            async for message in messages:
                yield (response := message.get("watch", {}))
                if not response.get("fragment") and link.watches[server].available():
                    return

    async def _follow(self, stream: AsyncGenerator[Json, None], feed: Feed[Change], retries: RetryLoop) -> None:
        link = self._caller.link
        changes: list[Change] = []  # from a partially received revision
        async with contextlib.aclosing(stream) as responses:
            async for response in responses:
                self._slow_starts = 0
                if "error" in response:
                    raise error_of_result(response["error"])
                if response.get("canceled"):
                    raise UnavailableError("the server canceled the watch", "UNREACHABLE")
                link.attempted()
                if response.get("created"):
                    retries.started()
                else:
                    retries.succeeded()
                changes += (new for new in map(_change, response.get("events", ())) if new.revision >= self._next)
                if not response.get("fragment"):
                    revision = int_of(response, "revision")
                    self._reported, self._next = max(self._reported, revision), max(self._next, revision + 1)
                    await feed.extend(changes)
                    changes = []


def _change(event: Json) -> Change:
    entry = entry_of(event["kv"])
    deleted = event["type"] == "TYPE_DELETE"
    return Change(entry.key, entry.revision, None if deleted else entry, entry_in(event, "prevKv"), "expired" in event)
