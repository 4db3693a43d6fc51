"""Push targets: the URLs to which the cluster delivers queues."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from ._calls import Caller
from ._errors import NotFoundError
from ._wire import Duration, Json, int_of, moment_of, timedelta_of, to_duration


@dataclass(frozen=True, slots=True)
class PushAttempt:
    """One request to a push target."""

    message_id: int
    attempt: int
    started_at: datetime | None
    duration: timedelta | None
    outcome: str
    """One of "acknowledged", "deferred", "failed", "rejected", "throttled", "gone", "no_response" or "unreachable"."""
    status: int
    """The HTTP status, or 0 if there was no response."""
    error: str


@dataclass(frozen=True, slots=True)
class PushTargetInfo:
    """A push target's settings and health."""

    queue: str
    url: str
    headers: Mapping[str, str]
    secret_header_names: list[str]
    timeout: timedelta | None
    concurrency: int
    retry_period: timedelta | None
    backoff_min: timedelta | None
    backoff_max: timedelta | None
    version: int
    state: str
    """One of "active", "slowed", "down", "paused" or "disabled". The last two require `resume`."""
    pause_reason: str
    """One of "requested", "credential_revoked" or "restored", if the target is paused."""
    set_by: str
    running: int
    succeeded: int
    failed: int
    next_attempt_at: datetime | None
    attempts: list[PushAttempt]
    """The recent attempts, newest first. Only `get` returns them."""
    key_person: str = ""
    """If `set_by` is an API key that belonged to a person, that person."""


class AsyncPushTargets:
    """The push targets of a namespace. Changes require the queue-push and queue-receive permissions."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def set(
        self,
        queue: str,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        secret_headers: Mapping[str, str] | None = None,
        keep_secret_headers: bool = False,
        signing_secret: str | None = None,
        timeout: Duration | None = None,
        concurrency: int | None = None,
        retry_period: Duration | None = None,
        backoff_min: Duration | None = None,
        backoff_max: Duration | None = None,
        if_version: int | None = None,
        paused: bool = False,
    ) -> str | None:
        """Create a queue's target or replace its settings. Return the signing secret if this call generated it.

        :param secret_headers: headers that are stored encrypted and never returned.
        :param keep_secret_headers: keep the current secret headers. The URL must then be unchanged.
        :param signing_secret: replaces the secret without an overlap. By default, a new target gets a random secret.
        :param timeout: the timeout of each request. Defaults to 30 s, and can be up to 30 min.
        :param concurrency: the maximum number of concurrent requests. Defaults to 10.
        :param retry_period: how long a message is retried before it is dead-lettered. Defaults to three days.
        :param backoff_min: the delay before the first retry (1 s), which doubles up to `backoff_max` (1 h).
        :param if_version: raise ConflictError unless the target has this version. 0 means no target.
        """
        request = {
            "queue": queue,
            "settings": {
                "url": url,
                "headers": headers,
                "timeout": to_duration(timeout, "timeout"),
                "concurrency": concurrency,
                "retryPeriod": to_duration(retry_period, "retry_period"),
                "backoffMin": to_duration(backoff_min, "backoff_min"),
                "backoffMax": to_duration(backoff_max, "backoff_max"),
            },
            "secretHeaders": secret_headers,
            "keepSecretHeaders": keep_secret_headers,
            "signingSecret": signing_secret,
            "ifVersion": if_version,
            "paused": paused,
        }
        return (await self._caller.write("PushService/SetPushTarget", request)).get("signingSecret")

    async def get(self, queue: str) -> PushTargetInfo | None:
        """Return a queue's target with its recent attempts, or None."""
        try:
            response = await self._caller.read("PushService/GetPushTarget", {"queue": queue})
        except NotFoundError as error:
            if error.reason == "PUSH_TARGET_NOT_FOUND":
                return None
            raise
        return _target_info(response["target"], response.get("attempts", ()))

    async def scan(self, prefix: str = "") -> AsyncIterator[PushTargetInfo]:
        """Iterate over the targets, sorted by queue name."""
        async for target in self._caller.pages("PushService/ListPushTargets", "targets", prefix, key="queue"):
            yield _target_info(target, ())

    async def test(self, queue: str) -> PushAttempt:
        """Send a signed test request. A failure of that request is reported in the result, and is not raised."""
        request = {"namespace": self._caller.namespace, "queue": queue}
        response = await self._caller.call(
            "PushService/TestPushTarget", request, changes=True, waits=self._caller.timeout
        )
        return _attempt(response["attempt"])

    async def pause(self, queue: str) -> None:
        """Stop new requests. Running requests finish."""
        await self._caller.write("PushService/PausePushTarget", {"queue": queue})

    async def resume(self, queue: str) -> None:
        """Resume a target that is paused, disabled, slowed or down."""
        await self._caller.write("PushService/ResumePushTarget", {"queue": queue})

    async def rotate_secret(self, queue: str, *, overlap: Duration | None = None, signing_secret: str = "") -> str:
        """Replace the signing secret and return it. Requests have both signatures during `overlap` (24 h)."""
        request = {"queue": queue, "overlap": to_duration(overlap, "overlap"), "signingSecret": signing_secret}
        response = await self._caller.write("PushService/RotatePushSecret", request)
        return str(response.get("signingSecret", signing_secret))

    async def delete(self, queue: str) -> bool:
        """Delete a queue's target, and return whether it existed. The messages stay in the queue."""
        return "deleted" in await self._caller.write("PushService/DeletePushTarget", {"queue": queue})


def _target_info(target: Json, attempts: Sequence[Json]) -> PushTargetInfo:
    settings = target["settings"]
    return PushTargetInfo(
        queue=target["queue"],
        url=settings["url"],
        headers=settings.get("headers", {}),
        secret_header_names=target.get("secretHeaderNames", []),
        timeout=timedelta_of(settings, "timeout"),
        concurrency=int_of(settings, "concurrency"),
        retry_period=timedelta_of(settings, "retryPeriod"),
        backoff_min=timedelta_of(settings, "backoffMin"),
        backoff_max=timedelta_of(settings, "backoffMax"),
        version=int_of(target, "version"),
        state=target.get("state", "").removeprefix("PUSH_STATE_").lower(),
        pause_reason=target.get("pauseReason", "").removeprefix("PUSH_PAUSE_REASON_").lower(),
        set_by=target.get("setBy", ""),
        key_person=target.get("keyPerson", ""),
        running=int_of(target, "running"),
        succeeded=int_of(target, "succeeded"),
        failed=int_of(target, "failed"),
        next_attempt_at=moment_of(target, "nextAttemptAt"),
        attempts=[_attempt(attempt) for attempt in attempts],
    )


def _attempt(attempt: Json) -> PushAttempt:
    return PushAttempt(
        message_id=int_of(attempt, "messageId"),
        attempt=int_of(attempt, "attempt"),
        started_at=moment_of(attempt, "startedAt"),
        duration=timedelta_of(attempt, "duration"),
        outcome=attempt.get("outcome", "").removeprefix("PUSH_OUTCOME_").lower(),
        status=int_of(attempt, "status"),
        error=attempt.get("error", ""),
    )
