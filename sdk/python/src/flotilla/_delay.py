"""The exceptions with which a handler postpones a retry or an acknowledgement."""

from __future__ import annotations

from ._wire import Duration, to_seconds

_SECONDS_MAX = 12 * 3600


class RetryAfter(Exception):
    """Raise this in a push handler or a consumer to retry after `delay`, at most 12 h. The attempt still counts."""

    def __init__(self, delay: Duration, reason: str = "the handler requested a retry") -> None:
        super().__init__(reason)
        self.seconds = min(to_seconds(delay, "delay"), _SECONDS_MAX)


class DeferAck(Exception):
    """Raise this in a push handler to end the request without acknowledging the message.

    Acknowledge it through `Queue.received` within `timeout`, at most 12 h. Otherwise it is redelivered.
    """

    def __init__(self, timeout: Duration) -> None:
        super().__init__("only a push handler can defer an acknowledgement")
        self.seconds = min(to_seconds(timeout, "timeout"), _SECONDS_MAX)
