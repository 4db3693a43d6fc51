"""The TTL of a write."""

from __future__ import annotations

from ._errors import invalid
from ._wire import Duration, Json, to_duration, to_seconds


def ttl_field(ttl: Duration | None) -> Json:
    """Validate and encode the TTL of a write."""
    if ttl is None:
        return {}
    if _nanoseconds(ttl) >= 1 << 63:
        raise invalid("ttl", "is too long")
    return {"ttl": to_duration(ttl, "ttl")}


def _nanoseconds(ttl: Duration) -> int:
    return round(to_seconds(ttl, "ttl", 1) * 1e6) * 1000
