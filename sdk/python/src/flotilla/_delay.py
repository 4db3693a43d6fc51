"""The exceptions with which a handler postpones a retry or an acknowledgement."""

from __future__ import annotations

from ._errors import invalid
from ._wire import Duration, to_seconds

_SECONDS_MAX = 12 * 3600


class RetryAfter(Exception):
    """Raise this in a push handler or a consumer to retry after `delay`, at most 12 h. The attempt still counts."""

    def __init__(self, delay: Duration, reason: str = "the handler requested a retry") -> None:
        super().__init__(reason)
        self.seconds = min(to_seconds(delay, "delay"), _SECONDS_MAX)


class Snooze(RetryAfter):
    """Raise this in a consumer's handler to postpone the message without using an attempt.

    It is not reported as a failure. A delay above 12 h raises InvalidError, which fails the attempt. In a push handler,
    it is the same as RetryAfter, so the attempt counts.
    """

    def __init__(self, delay: Duration) -> None:
        super().__init__(snooze_seconds(delay), "the handler snoozed the message")


class DeferAck(Exception):
    """Raise this in a push handler to end the request without acknowledging the message.

    Acknowledge it through `Queue.received` within `timeout`, at most 12 h. Otherwise it is redelivered.
    """

    def __init__(self, timeout: Duration) -> None:
        super().__init__("only a push handler can defer an acknowledgement")
        self.seconds = min(to_seconds(timeout, "timeout"), _SECONDS_MAX)


def snooze_seconds(delay: Duration) -> float:
    if (seconds := to_seconds(delay, "delay")) > _SECONDS_MAX:
        raise invalid("delay", f"a snooze can last at most 12 h, not {seconds:g} s: snooze again after the redelivery")
    return seconds
