"""Decompresses the responses that the server compresses once for all watchers."""

from __future__ import annotations

import json

from ._wire import Json, bytes_of, wrong_server

try:
    import gzip
    import zlib
except ImportError:  # Python can be built without zlib
    COMPRESSION = None
else:
    COMPRESSION = "COMPRESSION_GZIP_JSON"


def decompressed(response: Json) -> Json:
    """Return the actual response, if the server has compressed it."""
    if "compressed" not in response:
        return response
    try:
        return dict(json.loads(gzip.decompress(bytes_of(response, "compressed"))))
    except (OSError, EOFError, TypeError, ValueError, zlib.error) as error:
        raise wrong_server(f"a compressed response cannot be read: {error}") from error
