"""The conditions and operations of `Client.transaction`.

    result = client.transaction(
        when=[txn.Key("stock").value == "1"],
        then=[txn.put("stock", "0"), txn.send("orders", "7")],
        otherwise=[txn.get("stock")],
    )
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar

from ._config import Rollout, rollout_fields
from ._entry import entry_in, entry_of
from ._jobs import Job
from ._kv import key_range, named_range
from ._lock import AsyncLock
from ._message import NewMessage, new_message, sent_of
from ._push_verify import PushedMessage
from ._registry import Health, Instance, to_instance
from ._schedule import to_scheduled_message, to_timing
from ._ttl import ttl_field
from ._txn_types import Condition, Operation, Result
from ._wire import Data, Duration, Fence, Json, int_of, moment_of, to_bytes

if TYPE_CHECKING:
    from ._blocking import Lease, Lock, Message
    from ._lease import AsyncLease
    from ._message import AsyncMessage

__all__ = [
    "Condition",
    "Field",
    "Key",
    "Operation",
    "Result",
    "ack",
    "add",
    "delete",
    "delete_range",
    "delete_schedule",
    "deregister",
    "get",
    "get_range",
    "publish",
    "put",
    "put_schedule",
    "register",
    "release",
    "send",
]

T = TypeVar("T")


class Field(Generic[T]):
    """A field of a key. Compare it with ==, !=, < or > to get a condition."""

    def __init__(self, key: bytes, name: str) -> None:
        self._key = key
        self._name = name

    def __eq__(self, other: T) -> Condition:  # type: ignore[override]
        return self._compare("EQUAL", other)

    def __ne__(self, other: T) -> Condition:  # type: ignore[override]
        return self._compare("NOT_EQUAL", other)

    def __lt__(self, other: T) -> Condition:
        return self._compare("LESS", other)

    def __gt__(self, other: T) -> Condition:
        return self._compare("GREATER", other)

    def _compare(self, relation: str, other: T) -> Condition:
        target = to_bytes(other, "value") if self._name == "value" else other
        return Condition({"key": self._key, "relation": f"RELATION_{relation}", self._name: target})


class Key:
    """Builds conditions on a key. If the key is missing, its numeric fields are 0 and value comparisons are false."""

    def __init__(self, key: Data) -> None:
        name = to_bytes(key, "key")
        self.value: Field[Data] = Field(name, "value")
        self.number: Field[int] = Field(name, "number")
        """The value as an integer, as `add` stores it. Other values fail the transaction."""
        self.revision: Field[int] = Field(name, "modRevision")
        self.create_revision: Field[int] = Field(name, "createRevision")
        self.version: Field[int] = Field(name, "version")
        self.lease: Field[int] = Field(name, "lease")

    @property
    def exists(self) -> Condition:
        return self.version > 0

    @property
    def absent(self) -> Condition:
        return self.version == 0


def get(key: Data) -> Operation:
    """Read a key. The result is an Entry, or None."""
    return Operation("get", {"key": to_bytes(key, "key")}, lambda response: entry_in(response, "kv"))


def get_range(prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None) -> Operation:
    """Read a range. The result is a list of entries."""
    request = {"keys": key_range(prefix, start, end)}
    return Operation("range", request, lambda response: [entry_of(kv) for kv in response.get("kvs", ())])


def put(
    key: Data, value: Data, *, ttl: Duration | None = None, lease: Lease | AsyncLease | int | None = None
) -> Operation:
    """Write a key. The result is None. `ttl` is as in `KV.put`."""
    request = {"key": to_bytes(key, "key"), "value": to_bytes(value, "value"), "lease": getattr(lease, "id", lease)}
    return Operation("put", {**request, **ttl_field(ttl)}, lambda _: None)


def add(key: Data, delta: int = 1, *, ttl: Duration | None = None) -> Operation:
    """Add to a number. The result is the sum. `ttl` is as in `KV.add`."""
    request = {"key": to_bytes(key, "key"), "delta": delta, **ttl_field(ttl)}
    return Operation("add", request, lambda response: int_of(response, "value"))


def delete(key: Data) -> Operation:
    """Delete a key. The result is True if it existed."""
    return Operation("delete", {"key": to_bytes(key, "key")}, lambda response: int_of(response, "deleted") > 0)


def delete_range(prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None) -> Operation:
    """Delete a range. The result is the number of deleted keys."""
    return Operation("delete", {"range": named_range(prefix, start, end)}, lambda response: int_of(response, "deleted"))


def send(queue: str, message: NewMessage | Data | Job) -> Operation:
    """Send a message. The result is a Sent."""
    request = {"queue": queue, "messages": [new_message(message)]}
    return Operation("sendMessages", request, lambda response: sent_of(response["results"][0]))


def ack(message: Message | AsyncMessage | PushedMessage) -> Operation:
    """Acknowledge a message. If its receipt is stale, the transaction raises LostError. The result is None.

    It also stores the job's result, if `set_result` was called first.
    """
    received: Any = getattr(message, "_inner", message)

    def settled(_: Json) -> None:
        # A consumer must not acknowledge it again. An assignment would fail, because PushedMessage is frozen.
        object.__setattr__(received, "_settled", True)

    request = {"queue": message.queue, "receipts": [message.receipt], "results": list(received._results) or None}
    return Operation("ackMessages", request, settled)


def publish(
    name: str,
    body: Data,
    *,
    content_type: str = "json",
    comment: str = "",
    rollout: Rollout | None = None,
    replaces_rollout: int | None = None,
    promote: bool = False,
) -> Operation:
    """Publish a configuration document. The result is its version. See `Configs.publish` for the options."""
    request: Json = {"name": name, "body": to_bytes(body, "body"), "contentType": content_type, "comment": comment}
    request |= rollout_fields(rollout, replaces_rollout, promote)
    return Operation("publishConfig", request, lambda response: int_of(response, "version"))


def release(lock: Lock | AsyncLock | Fence) -> Operation:
    """Release a lock. If it is no longer held, the transaction raises LostError. The result is None.

    Pass a Fence to release a lock that another process holds.
    """
    if isinstance(lock, Fence):
        return Operation("releaseLock", {"name": lock.lock, "token": lock.token}, lambda _: None)
    if not isinstance(held := getattr(lock, "_inner", lock), AsyncLock):
        raise TypeError(f"expected a lock or a flotilla.Fence, not {type(lock).__name__}")
    return Operation("releaseLock", {"name": held.name, "token": held.token}, lambda _: None, held)


def put_schedule(
    name: str,
    queue: str,
    body: Data | Job = b"",
    *,
    cron: str | None = None,
    every: Duration | None = None,
    at: datetime | None = None,
    zone: str = "",
    attributes: Mapping[str, str] | None = None,
    group: str = "",
    priority: int = 0,
    overlap: Literal["skip", "queue_one", "allow"] = "skip",
    catch_up: int | None = None,
    jitter: Duration | None = None,
    ends_at: datetime | None = None,
    paused: bool = False,
) -> Operation:
    """Create or replace a schedule. The result is the time of its next run. See `Schedules.put` for the options."""
    message = to_scheduled_message(queue, body, attributes, group, priority)
    timing = to_timing(cron, every, at, zone, overlap, catch_up, jitter, ends_at, paused)
    schedule = {"name": name, **message, **timing}
    return Operation("putSchedule", {"schedule": schedule}, lambda response: moment_of(response, "nextAt"))


def delete_schedule(name: str) -> Operation:
    """Delete a schedule. The result is True if it existed."""
    return Operation("deleteSchedule", {"name": name}, lambda response: "deleted" in response)


def register(
    service: str,
    address: str,
    port: int = 0,
    *,
    id: str,
    lease: Lease | AsyncLease | int,
    zone: str = "",
    weight: int = 100,
    version: str = "",
    metadata: Mapping[str, str] | None = None,
    health: Health = "passing",
) -> Operation:
    """Register an instance until its lease ends, replacing any instance with the same ID. The result is None.

    Unlike `Registry.register`, this does not register the instance again if the lease is lost.
    """
    instance = Instance(service, id, address, port, zone, weight, version, dict(metadata or {}), health, "")
    request = {"instance": to_instance(instance), "lease": getattr(lease, "id", lease)}
    return Operation("registerInstance", request, lambda _: None)


def deregister(service: str, id: str) -> Operation:
    """Remove an instance. The result is True if it was registered."""
    return Operation("deregisterInstance", {"service": service, "id": id}, lambda response: "deregistered" in response)
