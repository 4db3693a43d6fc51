"""Request IDs, which make the retries of a write idempotent."""

from __future__ import annotations

import itertools
import secrets
import time

# How many request IDs in each second are not marked as generated. A shard keeps their responses for ten minutes,
# however busy it is. It keeps less about the others, which is what lets it take writes at full speed.
_PLAIN_PER_SECOND = 8


class RequestIds:
    """Generates request IDs. The IDs of one second form a group.

    Once a shard has discarded the response to one ID of a group, it rejects the ones that it does not know, so that a
    late retry is never applied again.
    """

    def __init__(self) -> None:
        self._prefix = secrets.token_urlsafe(15)  # makes the IDs unique across clients
        self._numbers = itertools.count()
        self._first, self._second = 0, -1

    def __call__(self) -> str:
        number, second = next(self._numbers), int(time.time())
        if second != self._second:
            self._first, self._second = number, second
        first = self._first  # another thread may change it
        if number < first + _PLAIN_PER_SECOND:
            return f"{self._prefix}.{number:x}"
        return f"sdk~{self._prefix}{first:x}~{number:x}"
