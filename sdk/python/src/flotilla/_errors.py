"""The exception classes, and the reasons that map to them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

E = TypeVar("E", bound=BaseException)


class FlotillaError(Exception):
    """The base class for errors from calls. Use `reason` to handle an error in code."""

    reason: str
    """An error code from the server, such as "KEY_EXISTS", or the client, such as "UNREACHABLE", "TIMEOUT" or "CLOSED".
    """
    metadata: Mapping[str, str]
    """Additional details, such as the name of the limit that was reached."""
    retry_after: float | None
    """How many seconds to wait before retrying, if the server specified a delay."""
    outcome_unknown: bool
    """Whether the write may have been applied despite the error."""

    def __init__(
        self,
        message: str,
        reason: str = "INTERNAL",
        *,
        metadata: Mapping[str, str] | None = None,
        retry_after: float | None = None,
        outcome_unknown: bool = False,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.metadata = metadata or {}
        self.retry_after = retry_after
        self.outcome_unknown = outcome_unknown


class InvalidError(FlotillaError, ValueError):
    """An argument is malformed, out of range or too large."""


class NotFoundError(FlotillaError, LookupError):
    """The namespace, document, schedule, instance, work group, message, job or API key does not exist."""


class ConflictError(FlotillaError):
    """A precondition failed. Read the current state and try again."""


class CompactedError(FlotillaError):
    """The revision has been compacted. Read the current state and continue from its revision."""

    @property
    def compact_revision(self) -> int:
        """The oldest revision that can be read."""
        return int(self.metadata.get("compact_revision", 0))


class LockHeldError(FlotillaError):
    """Another client holds the lock or is the leader."""


class LostError(FlotillaError):
    """The lease, lock, partition or message was lost, and may have a new owner. Stop working on it."""


class AccessError(FlotillaError):
    """The credential is invalid, has expired, or lacks a required permission."""


class QuotaError(FlotillaError):
    """A limit was reached. `retry_after` is set if retrying later can help."""


class UnavailableError(FlotillaError):
    """No server responded in time. If `outcome_unknown` is true, the write may have been applied."""


class ClosedError(FlotillaError):
    """The client is closed, or the object was created before a fork."""


class PermanentError(Exception):
    """Raise this in a handler to prevent retries. A consumer dead-letters the message, and a worker stops."""


_REASONS: dict[type[FlotillaError], str] = {
    InvalidError: "INVALID_FIELD TOO_LARGE DUPLICATE_KEY REQUEST_ID_REUSED",
    NotFoundError: "TENANT_NOT_FOUND NAMESPACE_NOT_FOUND CONFIG_NOT_FOUND SCHEDULE_NOT_FOUND INSTANCE_NOT_FOUND "
    "WORK_GROUP_NOT_FOUND MESSAGE_NOT_FOUND JOB_NOT_FOUND PUSH_TARGET_NOT_FOUND API_KEY_NOT_FOUND TRIGGER_NOT_FOUND",
    ConflictError: "REVISION_MISMATCH KEY_EXISTS KEY_NOT_FOUND VERSION_MISMATCH ROLLOUT_DIFFERS ALREADY_EXISTS "
    "LEASE_EXISTS LOCK_DIFFERS WORK_GROUP_DIFFERS MESSAGE_IN_FLIGHT",
    CompactedError: "REVISION_COMPACTED",
    LockHeldError: "LOCK_HELD",
    LostError: "FENCING_TOKEN_STALE LEASE_NOT_FOUND RECEIPT_STALE NAME_TAKEN",
    AccessError: "UNAUTHENTICATED PERMISSION_DENIED TENANT_SUSPENDED ADDRESS_NOT_ALLOWED",
    QuotaError: "QUOTA_EXCEEDED",
    UnavailableError: "UNREACHABLE TIMEOUT DEADLINE_EXCEEDED CANCELED OUTCOME_UNKNOWN NOT_LEADER SHARD_MOVING "
    "SHARD_BUSY SHUTTING_DOWN STREAM_STALLED",
    ClosedError: "CLOSED",
}
_CLASSES = {reason: kind for kind, reasons in _REASONS.items() for reason in reasons.split()}


def class_of(reason: str) -> type[FlotillaError]:
    return _CLASSES.get(reason, FlotillaError)


def find_error(error: BaseException | None, kind: type[E]) -> E | None:
    """Return the error if it is of a class, or else the first such member of an exception group."""
    if error is None or isinstance(error, kind):
        return error
    members = getattr(error, "exceptions", ())  # Python 3.10 has groups only through a backport
    for member in members if isinstance(members, tuple) else ():
        if isinstance(member, BaseException) and (found := find_error(member, kind)) is not None:
            return found
    return None


def invalid(field: str, problem: str) -> InvalidError:
    return InvalidError(f"{field}: {problem}", "INVALID_FIELD", metadata={"field": field})


def closed() -> ClosedError:
    return ClosedError("the client is closed", "CLOSED")


def timed_out(*, sent: bool) -> UnavailableError:
    return UnavailableError("the server did not respond in time", "TIMEOUT", outcome_unknown=sent)


def copy_of(error: FlotillaError) -> FlotillaError:
    """Copy an error without its traceback, which would otherwise grow each time the error is raised."""
    copy = type(error)(*error.args)
    copy.__dict__.update(error.__dict__)
    copy.__cause__ = error.__cause__
    return copy
