"""Reports UNIMPLEMENTED for the fields and calls that an older server does not know."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from ._errors import FlotillaError, InvalidError
from ._wire import PATH_NOT_FOUND

_FEATURES = {"ttl": "a TTL in an add or a transaction", "number": "numeric comparisons", "rateLimit": "rate limits"}
_FEATURES |= {"jobRetention": "tracked jobs", "replace": "replacing messages"}


@contextlib.contextmanager
def explaining_fields() -> Iterator[None]:
    """Convert the rejection of a newer field. All versions reject unknown JSON fields."""
    try:
        yield
    except InvalidError as error:
        for field, feature in _FEATURES.items():
            if f'unknown field "{field}"' in str(error):
                raise _unsupported(feature, "upgrade the cluster", error) from error
        raise


@contextlib.contextmanager
def explaining_call(feature: str) -> Iterator[None]:
    """Convert the rejection of a newer RPC, which looks the same as the response to a wrong URL."""
    try:
        yield
    except FlotillaError as error:
        if error.reason == "WRONG_SERVER" and PATH_NOT_FOUND in str(error):
            raise _unsupported(feature, "upgrade the cluster, or check the URL", error) from error
        raise


def _unsupported(feature: str, advice: str, cause: FlotillaError) -> FlotillaError:
    message = f"this server version does not support {feature}: {advice}"
    return FlotillaError(message, "UNIMPLEMENTED", outcome_unknown=cause.outcome_unknown)
