"""The pauses of queues, and the statistics and limit overrides of their message groups."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from ._wire import Json, int_of, moment_of


@dataclass(frozen=True, slots=True)
class QueuePause:
    """The pause of a queue, or of one of its groups."""

    id: int
    """Identifies this pause. It is never reused in the namespace."""
    by: str
    """The person or API key that set the pause."""
    reason: str
    at: datetime | None


@dataclass(frozen=True, slots=True)
class PauseResult(QueuePause):
    """The pause that is in effect after `Queue.pause`."""

    already_paused: bool
    """Whether there was an earlier pause, which is then kept."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupLimits:
    """Overrides the queue's limits per group for one group. 0 means that the queue's setting applies."""

    in_flight_max: int = 0
    deliveries_per_second: float = 0


@dataclass(frozen=True, slots=True)
class QueueGroup:
    """The statistics, the pause and the limit overrides of one message group."""

    name: str
    ready: int
    """The number of messages that wait for a consumer. Delayed messages are not included."""
    in_flight: int
    oldest_at: datetime | None
    """When the oldest waiting message became ready."""
    stopped: bool
    """Whether the FIFO group is stopped. See `Queue.resume_group`."""
    pause: QueuePause | None
    """Set if the group itself is paused."""
    limits: GroupLimits


@dataclass(frozen=True, slots=True)
class GroupList:
    """The result of `Queue.groups`."""

    groups: list[QueueGroup]
    """Sorted by descending backlog."""
    more: bool
    """Whether the queue has more groups."""
    approximate: bool
    """Whether an omitted group may have a larger backlog than a listed one. The counts are always exact."""


def pause_of(parent: Json) -> QueuePause | None:
    return QueuePause(*_pause_fields(parent["pause"])) if "pause" in parent else None


def pause_result(response: Json) -> PauseResult:
    return PauseResult(*_pause_fields(response["pause"]), "alreadyPaused" in response)


def limits_of(parent: Json) -> GroupLimits:
    limits = parent.get("limits", {})
    rate = limits.get("deliveriesPerSecond", 0)
    return GroupLimits(in_flight_max=int_of(limits, "inFlightMax"), deliveries_per_second=rate)


def queue_group(group: Json) -> QueueGroup:
    return QueueGroup(
        name=group.get("name", ""),
        ready=int_of(group, "ready"),
        in_flight=int_of(group, "inFlight"),
        oldest_at=moment_of(group, "oldestAt"),
        stopped="stopped" in group,
        pause=pause_of(group),
        limits=limits_of(group),
    )


def _pause_fields(pause: Json) -> tuple[int, str, str, datetime | None]:
    return int_of(pause, "id"), pause.get("by", ""), pause.get("reason", ""), moment_of(pause, "at")
