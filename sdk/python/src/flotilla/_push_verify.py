"""Verifies and decodes requests to a push target, which follow the Standard Webhooks specification."""

from __future__ import annotations

import base64
import contextlib
import hmac
import json
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from ._errors import AccessError, invalid
from ._jobs import InvalidResultError, checked_result
from ._wire import Data, datetime_of, moment_of

_TOLERANCE_SECONDS = 300  # between a request's timestamp and the local clock, which limits replays
_KEY_BYTES_MIN = 24


class Cancellation:
    """Connects a pushed message to its request."""

    def __init__(self) -> None:
        self.disconnected: Callable[[], bool] = bool
        self.seen = False


@dataclass(frozen=True, slots=True)
class PushedMessage:
    """A message that was delivered to a push target. The HTTP response or `txn.ack` acknowledges it."""

    webhook_id: str
    """The same for every attempt, so use it as an idempotency key."""
    id: int
    namespace: str
    queue: str
    body: bytes = field(repr=False)
    attributes: Mapping[str, str]
    group: str
    priority: int
    deliveries: int
    """The attempt number, starting at 1."""
    sent_at: datetime
    receipt: str = field(repr=False)
    schedule: str | None
    due_at: datetime | None
    """When the schedule's run was due."""
    dead_from: str
    reason: str
    test: bool
    """Whether the request only checks the target, and has no message to process."""
    tracked: bool = False
    """Whether the message is tracked as a job, so that it can have a result."""
    _results: list[bytes] = field(default_factory=list, init=False, repr=False, compare=False)
    _settled: bool = field(default=False, init=False, repr=False, compare=False)
    _cancellation: Cancellation = field(default_factory=Cancellation, init=False, repr=False, compare=False)

    @property
    def cancelled(self) -> bool:
        """Whether the handler should stop, because the sender has disconnected, for example after a cancellation.

        Once a handler has seen True, returning does not acknowledge the message. Lambda does not report disconnects.
        """
        self._cancellation.seen = self._cancellation.seen or self._cancellation.disconnected()
        return self._cancellation.seen

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body)

    def set_result(self, result: Data) -> None:
        """Set the job's result, which the HTTP response carries. It must be UTF-8. See `Message.set_result`."""
        if not self.tracked:
            return
        encoded = checked_result(result, too_late=self._settled and not any(self._results))
        try:
            encoded.decode()
        except UnicodeDecodeError as error:
            raise InvalidResultError("the result of a push handler must be UTF-8", "INVALID_FIELD") from error
        self._results[:] = [encoded]


class PushVerifier:
    """Verifies requests that are signed with any of the secrets. Most applications use PushHandler instead."""

    def __init__(self, secret: str | Sequence[str]) -> None:
        self._keys = [_key(one) for one in ([secret] if isinstance(secret, str) else secret or [""])]

    def verify(self, headers: Mapping[str, str], body: bytes | str) -> PushedMessage:
        """Return the message in a raw body. Raise AccessError unless it was signed within five minutes of now."""
        if not isinstance(body, (bytes, str)):
            raise TypeError("body must be the raw bytes of the request, because parsed JSON cannot be verified")
        raw = body.encode(errors="replace") if isinstance(body, str) else body
        headers = {name.lower(): value for name, value in headers.items()}
        webhook_id, timestamp = headers.get("webhook-id", ""), headers.get("webhook-timestamp", "")
        if not webhook_id or not webhook_id.isascii() or not re.fullmatch("[0-9]{1,18}", timestamp):
            raise _unverified("the webhook-id or webhook-timestamp header is missing or invalid")
        if abs(time.time() - int(timestamp)) > _TOLERANCE_SECONDS:
            raise _unverified("the timestamp differs from this machine's clock by more than five minutes")
        signatures = headers.get("webhook-signature", "").encode(errors="replace").split()
        signed = f"{webhook_id}.{timestamp}.".encode() + raw
        for key in self._keys:
            expected = b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256"))
            if any(hmac.compare_digest(expected, signature) for signature in signatures):
                return _message(webhook_id, raw)
        raise _unverified("check the signing secret, and that the body is unmodified")


def _key(secret: str) -> bytes:
    with contextlib.suppress(AttributeError, TypeError, ValueError):  # such as None, from an unset variable
        encoded = secret.encode().decode("utf-8-sig").strip().removeprefix("whsec_")
        if len(key := base64.b64decode(encoded, validate=True)) >= _KEY_BYTES_MIN:
            return key
    raise invalid("secret", "must be the target's signing secret, a string that starts with whsec_")


def _unverified(why: str) -> AccessError:
    return AccessError(f"invalid push signature: {why}", "UNAUTHENTICATED")


def _message(webhook_id: str, raw: bytes) -> PushedMessage:
    try:
        envelope = json.loads(raw)
        return PushedMessage(
            webhook_id=webhook_id,
            id=int(envelope["message_id"]),
            namespace=envelope["namespace"],
            queue=envelope["queue"],
            body=base64.b64decode(envelope["body"]) if envelope["encoding"] == "base64" else envelope["body"].encode(),
            attributes=envelope.get("attributes") or {},
            group=envelope.get("group", ""),
            priority=envelope.get("priority", 0),
            deliveries=envelope["attempt"],
            sent_at=datetime_of(envelope["sent_at"]),
            receipt=envelope["receipt"],
            schedule=envelope.get("schedule"),
            due_at=moment_of(envelope, "due_at"),
            dead_from=envelope.get("dead_from", ""),
            reason=envelope.get("reason", ""),
            test={"message": False, "test": True}[envelope["type"]],
            tracked=envelope.get("tracked", False),
        )
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise invalid("body", "must be a Flotilla push envelope") from error
