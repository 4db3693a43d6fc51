"""The summary of what the watchers of a configuration document report."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from ._wire import Json, int_of


@dataclass(frozen=True, slots=True)
class ConfigRejection:
    """The watchers that rejected a version with the same error."""

    version: int
    error: str
    watchers: int
    subjects: tuple[str, ...]
    """Up to five of their subjects."""


@dataclass(frozen=True, slots=True)
class ConfigStatus:
    """The reports of a document's watchers. A watcher is targeted if it is served `version`."""

    version: int
    """The version being rolled out, or else the current version. 0 if no version is served."""
    confirmed: int
    """The targeted watchers that use the version."""
    rejected: int
    """The targeted watchers that rejected the version."""
    pending: int
    """The targeted watchers that have not reported on the version yet."""
    lost: int
    """The targeted watchers that were sent a change and have been silent for 15 seconds since."""
    unknown: int
    """The watchers that send no reports, whether or not they are targeted."""
    versions: Mapping[int, int] = field(hash=False)
    """The number of connected watchers by the version that they use, newest first."""
    rejections: tuple[ConfigRejection, ...]
    """Up to 20 errors, those of the newest version first."""
    missing_nodes: Mapping[str, str] = field(hash=False)
    """The nodes whose watchers are missing from the counts, numbered from 1, each with a reason."""


def config_status(status: Json) -> ConfigStatus:
    return ConfigStatus(
        version=int_of(status, "version"),
        confirmed=int_of(status, "confirmed"),
        rejected=int_of(status, "rejected"),
        pending=int_of(status, "pending"),
        lost=int_of(status, "lost"),
        unknown=int_of(status, "unknown"),
        versions={int_of(use, "version"): int_of(use, "watchers") for use in status.get("versions", ())},
        rejections=tuple(
            ConfigRejection(
                int_of(r, "version"), r.get("error", ""), int_of(r, "watchers"), tuple(r.get("subjects", ()))
            )
            for r in status.get("rejections", ())
        ),
        missing_nodes=status.get("missingNodes", {}),
    )
