"""Writes with a TTL, including those to older servers."""

from __future__ import annotations

import hashlib

from ._calls import Caller
from ._errors import FlotillaError, invalid
from ._older import explaining_fields
from ._wire import Duration, Json, seconds_of, to_duration, to_seconds


def ttl_field(ttl: Duration | None) -> Json:
    """Validate and encode the TTL of a write. Older servers reject the field even if it is null."""
    if ttl is None:
        return {}
    if _nanoseconds(ttl) >= 1 << 63:
        raise invalid("ttl", "is too long")
    return {"ttl": to_duration(ttl, "ttl")}


async def put_with_ttl(caller: Caller, request: Json, ttl: Duration, request_id: str | None) -> Json:
    """Send a put with a TTL. If the cluster is too old for that, attach the key to a separately granted lease."""
    request_id = request_id or caller.link.request_id()
    try:
        with explaining_fields():
            return await caller.write("KVService/Put", {**request, **ttl_field(ttl)}, request_id)
    except FlotillaError as error:
        if error.reason != "UNIMPLEMENTED":
            raise
        unknown = error.outcome_unknown  # an earlier attempt may have reached a node at a higher level
    try:
        lease = await _legacy_lease(caller, request["key"], ttl)
        return await caller.write("KVService/Put", {**request, "lease": lease}, request_id)
    except FlotillaError as error:
        error.outcome_unknown |= unknown
        raise


async def _legacy_lease(caller: Caller, key: bytes, ttl: Duration) -> int:
    """Grant or renew the lease for a key with a TTL, on a cluster below feature level 11.

    The lease ID is derived from the key and the TTL, as in the other SDKs, so repeated writes share one lease.
    """
    digest = hashlib.sha256(b"ttl\0" + key + _nanoseconds(ttl).to_bytes(8, "big")).digest()
    id = int.from_bytes(digest[:8], "big") & ((1 << 63) - 1) | 1
    for _ in range(3):
        try:
            await caller.write("LeaseService/GrantLease", {"id": id, "ttl": to_duration(ttl, "ttl")})
            break
        except FlotillaError as error:
            if error.reason != "LEASE_EXISTS":
                raise
        kept = await caller.read("LeaseService/KeepAlive", {"ids": [id]})
        if seconds_of(kept["leases"][0], "ttl"):
            break
    return id


def _nanoseconds(ttl: Duration) -> int:
    return round(to_seconds(ttl, "ttl", 1) * 1e6) * 1000
