"""The exceptions that calls raise, and which reason belongs to which class."""

from __future__ import annotations

from collections.abc import Mapping


class FlotillaError(Exception):
    """A call failed. The message is for people, and `reason` is for programs."""

    reason: str
    """The server's reason, such as "KEY_EXISTS", or one of the client's: "UNREACHABLE", "TIMEOUT", "CLOSED"."""
    metadata: Mapping[str, str]
    """More facts, such as the name of the limit that was reached."""
    retry_after: float | None
    """After how many seconds another try is worth it, if the server says so."""
    outcome_unknown: bool
    """Whether the change may have been applied in spite of the error."""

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
    """There is no such namespace, document, schedule, instance, work group or message."""


class ConflictError(FlotillaError):
    """A condition of the call does not hold. Read again, and decide again."""


class CompactedError(FlotillaError):
    """The revision has been dropped from the history. Read the present state, and go on from there."""

    @property
    def compact_revision(self) -> int:
        """The oldest revision that can be read."""
        return int(self.metadata.get("compact_revision", 0))


class LockHeldError(FlotillaError):
    """Somebody else holds the lock, or leads."""


class LostError(FlotillaError):
    """The lease, lock, partition or message may belong to somebody else by now. Stop working on it."""


class AccessError(FlotillaError):
    """The credential is wrong or has expired, or does not allow the call."""


class QuotaError(FlotillaError):
    """A limit is reached. If waiting helps, `retry_after` says for how long."""


class UnavailableError(FlotillaError):
    """No server answered in time. `outcome_unknown` says whether the change may have been applied."""


class ClosedError(FlotillaError):
    """The client is closed, or the object belongs to the process that this one was forked from."""


class PermanentError(Exception):
    """Raise it in a handler if no later try can succeed: the message becomes a dead letter, or the worker ends."""


_REASONS: dict[type[FlotillaError], str] = {
    InvalidError: "INVALID_FIELD TOO_LARGE DUPLICATE_KEY REQUEST_ID_REUSED",
    NotFoundError: "TENANT_NOT_FOUND NAMESPACE_NOT_FOUND CONFIG_NOT_FOUND SCHEDULE_NOT_FOUND INSTANCE_NOT_FOUND "
    "WORK_GROUP_NOT_FOUND MESSAGE_NOT_FOUND",
    ConflictError: "REVISION_MISMATCH KEY_EXISTS KEY_NOT_FOUND VERSION_MISMATCH ROLLOUT_DIFFERS ALREADY_EXISTS "
    "LEASE_EXISTS LOCK_DIFFERS WORK_GROUP_DIFFERS MESSAGE_IN_FLIGHT",
    CompactedError: "REVISION_COMPACTED",
    LockHeldError: "LOCK_HELD",
    LostError: "FENCING_TOKEN_STALE LEASE_NOT_FOUND RECEIPT_STALE NAME_TAKEN",
    AccessError: "UNAUTHENTICATED PERMISSION_DENIED TENANT_SUSPENDED",
    QuotaError: "QUOTA_EXCEEDED",
    UnavailableError: "UNREACHABLE TIMEOUT DEADLINE_EXCEEDED CANCELED OUTCOME_UNKNOWN NOT_LEADER SHARD_MOVING "
    "SHARD_BUSY SHUTTING_DOWN STREAM_STALLED",
    ClosedError: "CLOSED",
}
_CLASSES = {reason: kind for kind, reasons in _REASONS.items() for reason in reasons.split()}


def class_of(reason: str) -> type[FlotillaError]:
    return _CLASSES.get(reason, FlotillaError)


def invalid(field: str, problem: str) -> InvalidError:
    return InvalidError(f"{field}: {problem}", "INVALID_FIELD", metadata={"field": field})


def closed() -> ClosedError:
    return ClosedError("the client is closed", "CLOSED")


def timed_out(*, sent: bool) -> UnavailableError:
    return UnavailableError("the server did not answer in time", "TIMEOUT", outcome_unknown=sent)


def copy_of(error: FlotillaError) -> FlotillaError:
    """Return an equal error without a traceback. An exception that is raised many times collects all their frames."""
    copy = type(error)(*error.args)
    copy.__dict__.update(error.__dict__)
    copy.__cause__ = error.__cause__
    return copy
