"""Configuration documents and live values."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import secrets
import tempfile
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any, Generic, TypeVar

from ._calls import Caller, RetryLoop
from ._compression import COMPRESSION
from ._config_status import ConfigStatus, config_status
from ._errors import FlotillaError, InvalidError, NotFoundError, invalid, timed_out
from ._handles import AsyncRunning, inherited, opens
from ._tasks import Interrupted, fire, first, invoke, log, notify, signal, until
from ._wire import Data, Duration, Fence, Json, bytes_of, datetime_of, int_of, to_bytes, to_seconds

T = TypeVar("T")

_OLDER_MAX = 20  # the number of older versions to try if the latest version is invalid
_REPORTED_ERROR_BYTES_MAX = 1 << 10  # the server keeps no more
_STOP_REPORT_SECONDS = 1


@dataclass(frozen=True, slots=True)
class Document:
    """One version of a configuration document."""

    name: str
    version: int
    body: bytes
    """The document as it was published. Empty in the results of `history`."""
    content_type: str
    comment: str
    author: str
    published_at: datetime
    aborted: bool
    """Whether this version's rollout was aborted."""
    _json: bytes = field(repr=False)

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        """Return the parsed document. The server converts YAML and TOML to JSON."""
        return json.loads(self._json or self.body)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    """Selects the clients that receive a new version first."""

    percent: float = 100
    """The percentage of matching subjects. A client without a subject is included only at 100."""
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    """Only clients with all of these labels match."""
    version: int = 0
    """The version that is being rolled out. It is not needed when publishing."""


@dataclass(frozen=True, slots=True)
class ConfigInfo:
    """The versions of a configuration document."""

    name: str
    newest_version: int
    current_version: int
    """The version served to clients outside a rollout."""
    rollout: Rollout | None = None
    """The active rollout, if any."""


@dataclass(frozen=True)
class _Options(Generic[T]):
    request: Json
    parse: Callable[[Any], T]
    default: T | None
    cache: Path | None
    start_wait: float
    on_change: Callable[[T], object] | None


@dataclass(frozen=True)
class _Value(Generic[T]):
    value: T
    version: int
    stale: bool


class AsyncLiveConfig(AsyncRunning, Generic[T]):
    """The latest valid value of a configuration document. Reading it makes no request."""

    def __init__(self, caller: Caller, name: str, options: _Options[T]) -> None:
        super().__init__(caller)
        self._name = name
        self._options = options
        self._value: _Value[T] | None = None  # replaced as a whole, because other threads read it
        self._rejection: Exception | None = None
        self._loaded = signal()
        self._begun = False
        self._served: Document | None = None
        self._serial: int | None = None  # of the served version, or None if the whole document must be read

    @property
    def value(self) -> T:
        return self._current.value

    @property
    def version(self) -> int:
        """The version that the value comes from, or 0 for the default."""
        return self._current.version

    @property
    def stale(self) -> bool:
        """Whether the value comes from the cache or the default, and the server has not confirmed it yet."""
        return self._current.stale

    @property
    def error(self) -> Exception | None:
        """Why the latest version was rejected or updates have stopped, or None."""
        return self._error or self._rejection

    def __repr__(self) -> str:
        return f"<LiveConfig {self._name!r}>"

    @property
    def _current(self) -> _Value[T]:
        if self._tasks.forked:
            raise inherited()  # rather than a value that silently never changes
        assert self._value is not None
        return self._value

    async def _begin(self) -> None:
        default, start_wait = self._options.default, self._options.start_wait
        self._value = await self._load() or (None if default is None else _Value(default, 0, True))
        self._start(self._run())
        try:
            await first(self._loaded, self._ended, timeout=start_wait if self._value else self._caller.timeout)
            if self._value is None or isinstance(self._error, InvalidError):
                raise self.error or self._caller.shared.state.error or timed_out(sent=False)
        except BaseException:
            fire(self._stopping)
            raise
        self._begun = True

    def _functions(self) -> list[object]:
        return [self._options.parse, self._options.on_change]

    async def _resume(self) -> None:
        """Restart in a forked process. The inherited value is stale until the server has confirmed it."""
        if self._tasks.forked and self._value is not None and not (self._stopping.done() or self._ended.done()):
            self._value = replace(self._value, stale=True)
            self._loaded = signal()
            super().__init__(self._caller)
            self._start(self._run())
        if not self._tasks.forked:
            await first(self._loaded, self._ended, timeout=self._options.start_wait)

    async def _run(self) -> None:
        watcher: Json = {
            "acceptChanges": True,
            "compression": COMPRESSION,
            "form": "CONFIG_FORM_JSON",
            "watcherId": secrets.token_hex(16),  # a forked process gets its own
        }
        self._serial = None
        with contextlib.suppress(Interrupted):
            await until(self._follow(watcher), self._stopping)
        if self._serial is not None and self._caller.shared.state.connected:
            # Otherwise, a watcher that stops right after a change would look as if it had crashed.
            request = {**self._options.request, "knownSerials": [self._serial]}
            # A rejection outlasts the watch only if it has made the watch fail.
            last = {**watcher, "reports": [self._report(with_rejection=self._value is None)], "stopped": True}
            with contextlib.suppress(FlotillaError):
                await self._caller.within(_STOP_REPORT_SECONDS).read("ConfigService/FetchConfigs", request, last)

    async def _follow(self, watcher: Json) -> None:
        rpc, request = "ConfigService/FetchConfigs", self._options.request
        retries = RetryLoop(self._link, worked=self._value is not None)  # with a value, wait for a fix
        while True:
            optional = {**watcher, "reports": [self._report(with_rejection=True)]}
            if self._serial is None:
                response = await retries.retry(lambda: self._caller.read(rpc, request, optional))
            else:
                query = {**request, "knownSerials": [self._serial]}
                response = await self._caller.wait_for(
                    rpc, query, lambda update: update.get("documents"), retries, optional=optional
                )
            [served] = response.get("documents") or [{}]
            try:
                self._served = _patched(self._served, served) if "version" in served else None
            except LookupError:
                self._serial = None
                continue
            self._serial = int_of(served, "serial")
            await self._take(self._served, retries)
            fire(self._loaded)

    def _report(self, *, with_rejection: bool) -> Json:
        """Describe the version in use, and why the latest version was rejected, if it was."""
        report: Json = {"name": self._name, "version": 0 if self._value is None else self._value.version}
        if with_rejection and self._served is not None and self._rejection is not None:
            text = f"{type(self._rejection).__name__}: {self._rejection}"
            fitted = text.encode(errors="replace")[:_REPORTED_ERROR_BYTES_MAX].decode(errors="ignore")
            report |= {"rejectedVersion": self._served.version, "error": fitted}
        return report

    async def _take(self, document: Document | None, retries: RetryLoop) -> None:
        """Set the value from a version or, if that is invalid, from the latest valid version before it."""
        value: _Value[T] | None
        try:
            value = await self._value_of(document)
            self._rejection = None
        except Exception as error:
            log.warning("the configuration %r cannot be used: %s", self._name, error)
            value = None
            if document is not None:
                bad = document.version
                with contextlib.suppress(FlotillaError):
                    value = await retries.retry(lambda: self._latest_valid_before(bad))
            self._rejection = error
        if value is not None:
            self._value = value
            if self._begun and self._options.on_change is not None:
                await notify(self._options.on_change, value.value)

    async def _latest_valid_before(self, bad: int) -> _Value[T] | None:
        configs = AsyncConfigs(self._caller)
        present = 0 if self._value is None or self._value.stale else self._value.version
        tried = 0
        async for older in configs.history(self._name):
            if older.version <= present or tried == _OLDER_MAX:
                break
            if older.version < bad and not older.aborted:
                tried += 1
                if (document := await configs.get(self._name, version=older.version)) is not None:
                    with contextlib.suppress(Exception):
                        return await self._value_of(document)
        return None

    async def _value_of(self, document: Document | None) -> _Value[T]:
        if document is None:
            if self._options.default is None:
                raise NotFoundError(f"configuration document {self._name!r} not found", "CONFIG_NOT_FOUND")
            return _Value(self._options.default, 0, False)
        structured = document._json or "json" in document.content_type
        data = document.json() if structured else document.text
        saved = json.dumps({"name": self._name, "version": document.version, "data": data})  # parse may change data
        value = await invoke(self._options.parse, data)
        if (cache := self._options.cache) is not None:
            try:
                await asyncio.to_thread(_replace_file, cache, saved)
            except (OSError, RuntimeError) as error:
                log.warning("the configuration %r cannot be saved: %s", self._name, error)
        return _Value(value, document.version, False)

    async def _load(self) -> _Value[T] | None:
        if (cache := self._options.cache) is None:
            return None
        try:
            saved = json.loads(await asyncio.to_thread(cache.read_bytes))
            if saved["name"] != self._name:
                raise ValueError(f"the file contains another document, {saved['name']!r}")
            return _Value(await invoke(self._options.parse, saved["data"]), int(saved["version"]), True)
        except FileNotFoundError:
            return None
        except Exception as error:
            log.warning("the saved configuration in %s cannot be used: %r", cache, error)
            return None


class AsyncConfigs:
    """The configuration documents of a namespace."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @opens
    async def watch(
        self,
        name: str,
        parse: Callable[[Any], T],
        *,
        default: T | None = None,
        cache: str | Path | None = None,
        start_wait: Duration = 2,
        subject: str = "",
        labels: Mapping[str, str] | None = None,
        on_change: Callable[[T], object] | None = None,
    ) -> AsyncLiveConfig[T]:
        """Return a live value of a document, which the client keeps up to date.

        The client reports the version that it uses, or why it rejected a version, for `flotilla config status`.

        :param parse: builds the value from decoded JSON, YAML or TOML, or from plain text. If it raises an exception,
            the version is skipped and the latest valid version is used.
        :param default: the value to use while the document does not exist. Without a default, a missing document raises
            NotFoundError.
        :param cache: a file that stores the latest valid version, so that the application can start during an outage.
        :param start_wait: how long to wait for the server before starting with the cached value or the default.
        :param subject: identifies this client in percentage rollouts, for example by its host name.
        :param labels: the labels to match against a rollout's labels.
        :param on_change: called with each value after the first.
        """
        if not callable(parse):
            raise TypeError(f"parse must be callable, not {type(parse).__name__}")
        request = {"names": [name], "subject": subject, "labels": labels}
        path = None if cache is None else Path(cache)
        options = _Options(request, parse, default, path, to_seconds(start_wait, "start_wait"), on_change)
        live = AsyncLiveConfig(self._caller, name, options)
        await live._begin()
        return live

    async def get(self, name: str, *, version: int | None = None) -> Document | None:
        """Return a version of a document, or None. Defaults to the version served outside a rollout."""
        response = await self._caller.read("ConfigService/GetConfig", {"name": name, "version": version})
        return _document(response["document"]) if "document" in response else None

    async def info(self, name: str) -> ConfigInfo | None:
        """Return a document's version numbers and active rollout, or None if it does not exist."""
        response = await self._caller.read("ConfigService/GetConfig", {"name": name})
        return _config_info(name, response) if "newestVersion" in response else None

    async def publish(
        self,
        name: str,
        body: Data | Mapping[str, Any],
        *,
        content_type: str = "json",
        comment: str = "",
        if_version: int | None = None,
        schema: str | None = None,
        rollout: Rollout | None = None,
        replaces_rollout: int | None = None,
        promote: bool = False,
        fence: Fence | None = None,
    ) -> int:
        """Publish a document and return its version. A mapping is published as JSON.

        Server warnings, such as a number that YAML 1.1 and 1.2 parse differently, go to the `flotilla` logger.

        :param content_type: the format, such as "json", "yaml", "toml" or "text/plain".
        :param if_version: raise ConflictError unless this is the latest version. Use 0 to require a new document.
        :param schema: a JSON Schema that this and all later versions must satisfy.
        :param rollout: serve the version only to some clients, until you call `promote` or `abort`.
        :param replaces_rollout: the version of the active rollout. During a rollout, publishing without it raises
            ConflictError. The new version keeps that rollout's audience, unless you pass `rollout` or `promote`.
        :param promote: serve the version to all clients, and end the rollout that it replaces.
        """
        if isinstance(body, Mapping):
            if "json" not in content_type:
                raise invalid("content_type", "must be JSON if the body is a mapping")
            body = json.dumps(dict(body), ensure_ascii=False)
        request = {
            "name": name,
            "body": to_bytes(body, "body"),
            "contentType": content_type,
            "comment": comment,
            "expectedVersion": if_version,
            "schema": schema,
            **rollout_fields(rollout, replaces_rollout, promote),
            "fence": fence,
        }
        response = await self._caller.write("ConfigService/PublishConfig", request)
        for warning in response.get("warnings", ()):
            log.warning("the configuration %r was published with a warning: %s", name, warning)
        return int_of(response, "version")

    async def rollback(
        self, name: str, version: int, *, comment: str = "", replaces_rollout: int | None = None, promote: bool = False
    ) -> int:
        """Republish an earlier version, and return the new version number. See `publish` for the options."""
        request = {"name": name, "version": version, "comment": comment}
        request |= rollout_fields(None, replaces_rollout, promote)
        return int_of(await self._caller.write("ConfigService/RollbackConfig", request), "version")

    async def set_rollout(self, name: str, rollout: Rollout) -> None:
        """Replace the audience of a rollout. Raise ConflictError unless `rollout.version` is being rolled out.

        When you raise the percentage, clients that already have the version keep it.
        """
        await self._caller.write("ConfigService/SetRollout", {"name": name, "rollout": _to_rollout(rollout)})

    async def promote(self, name: str, version: int) -> None:
        """Complete a rollout by serving its version to all clients. Raise ConflictError for any other version."""
        await self._caller.write("ConfigService/EndRollout", {"name": name, "version": version, "promote": True})

    async def abort(self, name: str, version: int) -> None:
        """Cancel a rollout, so that all clients get the previous version. Raise ConflictError for any other version."""
        await self._caller.write("ConfigService/EndRollout", {"name": name, "version": version})

    async def status(self, name: str) -> ConfigStatus:
        """Return which versions of a document its watchers use, and their errors. Requires server version 0.6.0."""
        return config_status(await self._caller.read("ConfigService/GetConfigStatus", {"name": name}))

    async def history(self, name: str) -> AsyncIterator[Document]:
        """Iterate over a document's versions without their bodies, newest first."""
        before = None
        while True:
            page = await self._caller.read("ConfigService/ListConfigVersions", {"name": name, "before": before})
            for version in page.get("versions", ()):
                before = version["version"]
                yield _document(version)
            if not page.get("more"):
                return

    async def delete(self, name: str) -> bool:
        """Delete a document and all its versions. Return whether it existed."""
        return "deleted" in await self._caller.write("ConfigService/DeleteConfig", {"name": name})

    async def scan(self, prefix: str = "") -> AsyncIterator[ConfigInfo]:
        """Iterate over the documents, sorted by name."""
        async for info in self._caller.pages("ConfigService/ListConfigs", "configs", prefix):
            yield _config_info(info["name"], info)


def rollout_fields(rollout: Rollout | None, replaces: int | None, promote: bool) -> Json:
    encoded = None if rollout is None else _to_rollout(rollout)
    return {"rollout": encoded, "replacesRollout": replaces, "promote": promote or None}


def _to_rollout(rollout: Rollout) -> Json:
    if not isinstance(rollout, Rollout):
        raise TypeError(f"expected a flotilla.Rollout, not {type(rollout).__name__}")
    return {"version": rollout.version, "percent": rollout.percent, "labels": rollout.labels}


def _config_info(name: str, info: Json) -> ConfigInfo:
    rollout = None
    if (raw := info.get("rollout")) is not None:
        rollout = Rollout(percent=raw.get("percent", 100), labels=raw.get("labels", {}), version=int_of(raw, "version"))
    return ConfigInfo(name, int_of(info, "newestVersion"), int_of(info, "currentVersion"), rollout)


def _document(document: Json) -> Document:
    return Document(
        name=document["name"],
        version=int_of(document, "version"),
        body=bytes_of(document, "body"),
        content_type=document.get("contentType", ""),
        comment=document.get("comment", ""),
        author=document.get("author", ""),
        published_at=datetime_of(document["publishTime"]),
        aborted="aborted" in document,
        _json=bytes_of(document, "json"),
    )


def _patched(known: Document | None, served: Json) -> Document:
    """Decode a document that may be a delta. Raise LookupError if the delta does not fit the known document."""
    document = _document(served)
    if (delta := served.get("delta")) is None:
        return document
    if known is None:
        raise LookupError("there is no known version")
    body, parsed = _edited(known.body, delta.get("body", ())), _edited(known._json, delta.get("json", ()))
    return replace(document, body=body, _json=parsed)


def _edited(known: bytes, edits: Iterable[Json]) -> bytes:
    parts: list[bytes] = []
    for edit in edits:
        start = int_of(edit, "offset")
        if (end := start + int_of(edit, "length")) > len(known):
            raise LookupError("an edit is out of range")
        parts += known[start:end], bytes_of(edit, "insert")
    return b"".join(parts)


def _replace_file(path: Path, text: str) -> None:
    """Replace a file atomically. The new file is readable only by its owner."""
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=path.name + ".")
    try:
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, path)
    except BaseException:
        os.unlink(temporary)
        raise
