"""Encodes and decodes values and errors in the JSON format of the Connect protocol."""

from __future__ import annotations

import base64
import binascii
import json
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, TypeAlias

from ._errors import FlotillaError, UnavailableError, class_of, invalid

Json: TypeAlias = dict[str, Any]
Data: TypeAlias = str | bytes
"""A key, value or body. Text is sent as UTF-8."""
Duration: TypeAlias = float | timedelta
"""A duration, as a timedelta or a number of seconds."""

_SERVER_REQUIREMENT = "this client needs a server of 0.5.0 or later (0.6.0 for its newest features)"

# The names of flotilla.v1.Reason, in the order of their numbers.
REASONS = """
    UNSPECIFIED INTERNAL INVALID_FIELD TOO_LARGE DUPLICATE_KEY UNAUTHENTICATED PERMISSION_DENIED TENANT_NOT_FOUND
    NAMESPACE_NOT_FOUND ALREADY_EXISTS KEY_NOT_FOUND KEY_EXISTS REVISION_MISMATCH REVISION_COMPACTED
    REVISION_IN_FUTURE LEASE_NOT_FOUND FENCING_TOKEN_STALE NOT_LEADER SHARD_MOVING SHUTTING_DOWN SHARD_BUSY
    QUOTA_EXCEEDED DISK_FULL OUTCOME_UNKNOWN ALREADY_APPLIED DEADLINE_EXCEEDED CANCELED UNIMPLEMENTED
    API_KEY_NOT_FOUND LAST_API_KEY LEASE_EXISTS WATCH_NOT_FOUND STREAM_STALLED TENANT_SUSPENDED PLAN_NOT_FOUND
    OPERATOR_NOT_FOUND LAST_OWNER ISSUER_NOT_FOUND WRONG_STATE NODE_NOT_FOUND ISSUER_UNREACHABLE REQUEST_ID_REUSED
    LOCK_HELD LOCK_DIFFERS RECEIPT_STALE SCHEDULE_NOT_FOUND INSTANCE_NOT_FOUND NAME_TAKEN CONFIG_NOT_FOUND
    VERSION_MISMATCH ROLLOUT_DIFFERS WORK_GROUP_NOT_FOUND WORK_GROUP_DIFFERS SHARD_NOT_FOUND NOT_A_NUMBER
    NUMBER_OVERFLOW MESSAGE_NOT_FOUND MESSAGE_IN_FLIGHT PUSH_TARGET_NOT_FOUND
    DELETION_PROTECTED ADDRESS_NOT_ALLOWED LOCKOUT JOB_NOT_FOUND TRIGGER_NOT_FOUND
""".split()


@dataclass(frozen=True, slots=True)
class Fence:
    """A lock name and fencing token. A write with a fence raises LostError unless the token still holds the lock."""

    lock: str
    token: int


def encode(request: Json) -> str:
    """Return the JSON of a request, without the fields that are None."""
    try:
        return _ENCODER.encode(_present(request))
    except ValueError as error:
        raise invalid("request", str(error)) from None


def _present(value: Any) -> Any:
    kind = type(value)
    if kind is bytes:
        return binascii.b2a_base64(value, newline=False).decode()
    if kind is dict:
        return {name: v if type(v) is str else _present(v) for name, v in value.items() if v is not None}
    if kind is list:
        return [_present(item) for item in value]
    return value


def _json_form(value: object) -> object:
    if isinstance(value, bytes):
        return _present(bytes(value))
    if isinstance(value, Fence):
        return {"lock": value.lock, "token": value.token}
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"a request cannot contain a value of type {type(value).__name__}")


_ENCODER = json.JSONEncoder(default=_json_form, separators=(",", ":"), allow_nan=False)


def to_bytes(data: object, field: str) -> bytes:
    if isinstance(data, str):
        try:
            return data.encode(errors="surrogateescape")
        except UnicodeEncodeError as error:
            raise invalid(field, str(error)) from None
    if isinstance(data, (bytes, bytearray, memoryview)):
        return bytes(data)
    raise TypeError(f"{field} must be str or bytes, not {type(data).__name__}")


def to_seconds(length: object, field: str, least: float = 0) -> float:
    if isinstance(length, timedelta):
        length = length.total_seconds()
    if isinstance(length, bool) or not isinstance(length, (int, float)):
        raise TypeError(f"{field} must be seconds or a timedelta, not {type(length).__name__}")
    if not least <= length < math.inf:
        raise invalid(field, f"must be finite and at least {least:g} s, not {length}")
    return length


def to_duration(length: Duration | None, field: str) -> str | None:
    return None if length is None else f"{to_seconds(length, field):.6f}s"


def to_timestamp(moment: datetime | None, field: str) -> str | None:
    if moment is None:
        return None
    if not isinstance(moment, datetime):
        raise TypeError(f"{field} must be a datetime, not {type(moment).__name__}")
    if moment.utcoffset() is None:
        raise invalid(field, "must have a time zone")
    return moment.astimezone(timezone.utc).isoformat()


def to_enum(word: str | None, field: str, prefix: str, *words: str) -> str | None:
    if word is None:
        return None
    if word not in words:
        raise invalid(field, f"must be one of {', '.join(words)}, not {word!r}")
    return prefix + word.upper()


def int_of(message: Json, field: str) -> int:
    return int(message.get(field, 0))


def bytes_of(message: Json, field: str) -> bytes:
    return binascii.a2b_base64(message.get(field, ""))


def key_of(encoded: str) -> str:
    """Decode a key as os.fsdecode does a file name, so that a key of any bytes can be passed back."""
    return binascii.a2b_base64(encoded).decode(errors="surrogateescape")


def seconds_of(message: Json, field: str) -> float:
    return float(message.get(field, "0s")[:-1])


def timedelta_of(message: Json, field: str) -> timedelta | None:
    return timedelta(seconds=seconds_of(message, field)) if field in message else None


def datetime_of(timestamp: str) -> datetime:
    whole, _, fraction = timestamp.removesuffix("Z").partition(".")
    return datetime.fromisoformat(whole).replace(microsecond=int(fraction[:6].ljust(6, "0")), tzinfo=timezone.utc)


def moment_of(message: Json, field: str) -> datetime | None:
    return datetime_of(message[field]) if field in message else None


def error_of_result(error: Json) -> FlotillaError:
    """Decode a flotilla.v1.Error, which is the error of one member of a batch or of one watch."""
    info = error.get("info", {})
    reason = str(info.get("reason", "INTERNAL")).removeprefix("REASON_")
    retry_after = seconds_of(info, "retryAfter") if "retryAfter" in info else None
    return _error(error.get("message", reason), reason, info.get("metadata", {}), retry_after)


def error_of_call(status: int, body: object) -> FlotillaError:
    """Decode the error of a whole call. The response may come from a proxy or an unrelated server."""
    error = body if isinstance(body, dict) else {}
    message = str(error.get("message", f"HTTP status {status}"))
    if message.startswith("unmarshal message") and "unknown field" in message:  # all versions reject such JSON
        return _error(f"the server is too old ({message}): {_SERVER_REQUIREMENT}", "UNIMPLEMENTED")
    try:
        for detail in error.get("details", ()):
            if detail["type"] == "flotilla.v1.ErrorInfo":
                return _error_of_info(message, detail)
    except (ValueError, LookupError, TypeError, AttributeError):
        pass  # fall back to the code and the status
    code = error.get("code")
    if code == "invalid_argument":
        return _error(message, "INVALID_FIELD")
    if code == "resource_exhausted" or status == 413:
        return _error(message, "TOO_LARGE")
    if status in (401, 403):
        return _error(f"a proxy or another intermediary rejected the call: {message}", "PERMISSION_DENIED")
    if status == 404:  # a call that the server does not know looks the same as a wrong URL
        message = f"the server is too old, or the URL is wrong (HTTP status 404): {_SERVER_REQUIREMENT}"
        return FlotillaError(f"{message}, and its base address, such as http://127.0.0.1:7700", "WRONG_SERVER")
    if status < 500 and status not in (408, 429, 499) and code is None or status == 501:
        return wrong_server(message)
    return UnavailableError(f"the server cannot be reached: {message}", "UNREACHABLE", outcome_unknown=True)


def wrong_server(what: str) -> FlotillaError:
    advice = "use the base address, such as http://127.0.0.1:7700"
    return FlotillaError(f"the URL does not point to the Flotilla API ({what}): {advice}", "WRONG_SERVER")


def _error(
    message: str, reason: str, metadata: Mapping[str, str] | None = None, retry_after: float | None = None
) -> FlotillaError:
    unknown = reason in ("OUTCOME_UNKNOWN", "INTERNAL")
    return class_of(reason)(message, reason, metadata=metadata, retry_after=retry_after, outcome_unknown=unknown)


def _error_of_info(message: str, detail: Json) -> FlotillaError:
    """Decode an ErrorInfo. Connect sends details as binary protobuf even where all else is JSON."""
    number, metadata, retry_after = 1, {}, None
    for field, value in _fields(base64.b64decode(detail["value"] + "==")):
        if field == 1:
            number = value
        elif field == 3:
            pair = dict(_fields(value))
            metadata[pair.get(1, b"").decode()] = pair.get(2, b"").decode()
        elif field == 4:
            duration = dict(_fields(value))
            retry_after = duration.get(1, 0) + duration.get(2, 0) / 1e9
    if number < len(REASONS):
        return _error(message, REASONS[number], metadata, retry_after)
    # A newer server's reason has a name only in the optional copy for debugging.
    name = str(detail.get("debug", {}).get("reason", number))
    return _error(message, name.removeprefix("REASON_"), metadata, retry_after)


def _fields(message: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the fields of a protobuf message: integers as such, and all others as bytes."""
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = message[at]
            at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    while at < len(message):
        field, kind = divmod(varint(), 8)
        if kind == 0:
            yield field, varint()
        else:
            size = varint() if kind == 2 else {1: 8, 5: 4}[kind]
            yield field, message[at:at + size]
            at += size
