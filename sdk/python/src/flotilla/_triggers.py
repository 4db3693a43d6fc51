"""Triggers, which send changes of keys to queues."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import timedelta

from ._calls import Caller
from ._errors import NotFoundError, invalid
from ._wire import Json, bytes_of, int_of, key_of, timedelta_of, to_bytes, to_enum


@dataclass(frozen=True, slots=True)
class KeyChange:
    """A message from a trigger."""

    trigger: str
    kind: str
    """One of "put", "delete", "expire" or "gap". A gap means that changes were lost before they were sent."""
    key: str
    """The key that changed. For a gap, the trigger's prefix."""
    revision: int
    last_revision: int | None
    """The end of a gap, which starts at `revision`."""
    value: bytes | None
    """The new value, or the last value of a deleted or expired key, if the message includes it."""
    value_omitted: bool
    """True if the trigger includes values, but this value was too large or was lost in a gap."""

    @classmethod
    def parse(cls, body: str | bytes) -> KeyChange:
        """Decode the body of a message from a trigger. Any other body is rejected with the reason INVALID_FIELD."""
        try:
            change = json.loads(body)
            value = to_bytes(change["value"], "value") if "value" in change else None
            return cls(
                trigger=change["trigger"],
                kind=change["kind"],
                key=change["key"] if "key" in change else key_of(change["key_base64"]),
                revision=int(change["revision"]),
                last_revision=int_of(change, "last_revision") or None,
                value=bytes_of(change, "value_base64") or value,
                value_omitted="value_omitted" in change,
            )
        except (KeyError, TypeError, ValueError) as error:
            raise invalid("body", "is not from a trigger") from error


@dataclass(frozen=True, slots=True)
class TriggerInfo:
    """A trigger and its progress. In a list, only `name` is set if the credential may not read the trigger."""

    name: str
    prefix: str
    queue: str
    kinds: list[str]
    include_values: bool
    version: int
    state: str
    """One of "active", "queue_full", "namespace_full", "paused" (see `resume`) or "overflowed" (see `accept_gap`)."""
    pause_reason: str
    """One of "requested", "credential_revoked" or "restored", if the trigger is paused."""
    set_by: str
    key_person: str
    """If `set_by` is an API key that belonged to a person, that person."""
    lag: timedelta
    """The time since the trigger last had nothing to send."""
    lag_revisions: int
    sent: int
    gaps: int
    backlog_changes: int = 0
    """The number of unsent changes that are kept apart from the history."""
    backlog_bytes: int = 0
    backlog_bytes_max: int = 0
    """The size to which the backlog can grow. Only `get` and `scan` set it."""


class AsyncTriggers:
    """The triggers of a namespace. Setting one requires the watch and queue-send permissions."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def set(
        self,
        name: str,
        prefix: str | bytes,
        queue: str,
        *,
        kinds: Sequence[str] = (),
        include_values: bool = False,
        if_version: int | None = None,
        paused: bool = False,
    ) -> TriggerInfo:
        """Create a trigger, which starts with the next change, or replace its settings.

        :param kinds: any of "put", "delete" and "expire". Defaults to all three.
        :param include_values: add values of up to 16 KiB to the messages.
        :param if_version: raise ConflictError unless the trigger has this version. 0 means no trigger.
        :param paused: also pause the trigger. Setting it ends only a pause that a revoked credential caused.
        """
        settings = {
            "prefix": to_bytes(prefix, "prefix"),
            "queue": queue,
            "kinds": [to_enum(kind, "kinds", "CHANGE_KIND_", "put", "delete", "expire") for kind in kinds],
            "includeValues": include_values,
        }
        request = {"name": name, "settings": settings, "ifVersion": if_version, "paused": paused}
        return _trigger_info((await self._caller.write("TriggerService/SetTrigger", request))["trigger"])

    async def get(self, name: str) -> TriggerInfo | None:
        """Return a trigger, or None."""
        try:
            response = await self._caller.read("TriggerService/GetTrigger", {"name": name})
        except NotFoundError as error:
            if error.reason == "TRIGGER_NOT_FOUND":
                return None
            raise
        return _trigger_info(response["trigger"])

    async def scan(self, prefix: str = "") -> AsyncIterator[TriggerInfo]:
        """Iterate over the triggers whose names have a prefix, sorted by name."""
        response = await self._caller.read("TriggerService/ListTriggers", {"prefix": prefix})
        for trigger in response.get("triggers", ()):
            yield _trigger_info(trigger)

    async def pause(self, name: str) -> None:
        """Stop a trigger, which keeps its position."""
        await self._caller.write("TriggerService/PauseTrigger", {"name": name})

    async def resume(self, name: str) -> None:
        """Continue with the oldest unsent change. The trigger then depends on this client's credential."""
        await self._caller.write("TriggerService/ResumeTrigger", {"name": name})

    async def accept_gap(self, name: str) -> None:
        """Like `resume`, but also continue a trigger that has overflowed. It then sends a message of the kind "gap"."""
        await self._caller.write("TriggerService/ResumeTrigger", {"name": name, "acceptGap": True})

    async def delete(self, name: str) -> bool:
        """Delete a trigger, and return whether it existed. Its messages stay in the queue."""
        return "deleted" in await self._caller.write("TriggerService/DeleteTrigger", {"name": name})


def _trigger_info(trigger: Json) -> TriggerInfo:
    settings = trigger.get("settings", {})
    return TriggerInfo(
        name=trigger["name"],
        prefix=key_of(settings.get("prefix", "")),
        queue=settings.get("queue", ""),
        kinds=[kind.removeprefix("CHANGE_KIND_").lower() for kind in settings.get("kinds", ())],
        include_values="includeValues" in settings,
        version=int_of(trigger, "version"),
        state=trigger.get("state", "").removeprefix("TRIGGER_STATE_").lower(),
        pause_reason=trigger.get("pauseReason", "").removeprefix("TRIGGER_PAUSE_REASON_").lower(),
        set_by=trigger.get("setBy", ""),
        key_person=trigger.get("keyPerson", ""),
        lag=timedelta_of(trigger, "lag") or timedelta(),
        lag_revisions=int_of(trigger, "lagRevisions"),
        sent=int_of(trigger, "sent"),
        gaps=int_of(trigger, "gaps"),
        backlog_changes=int_of(trigger, "backlogChanges"),
        backlog_bytes=int_of(trigger, "backlogBytes"),
        backlog_bytes_max=int_of(trigger, "backlogBytesMax"),
    )
