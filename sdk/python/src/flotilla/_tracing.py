"""Propagates trace context to the server and through message attributes."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import dataclass

from ._tasks import log
from ._wire import Json

_untraced = ContextVar("flotilla.untraced", default=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Tracing:
    """Connects a client to a tracing library. With OpenTelemetry:

        @contextlib.contextmanager
        def extract(attributes):
            with tracer.start_as_current_span("handle", propagate.extract(attributes)):
                yield

        client = flotilla.Client(tracing=flotilla.Tracing(inject=propagate.inject, extract=extract))
    """

    inject: Callable[[dict[str, str]], object] | None = None
    """Writes the current trace context into a dict. Messages carry all of it, and calls only "traceparent".

    It runs on the caller's thread or the client's event loop, with the caller's context variables, and must not block.
    If it raises an exception, the exception is logged and the call is not traced.
    """
    extract: Callable[[Mapping[str, str]], AbstractContextManager[object]] | None = None
    """Returns a context manager for a message's attributes. The message's handler runs inside it."""


def checked_tracing(tracing: Tracing | None) -> Tracing:
    if tracing is not None and not isinstance(tracing, Tracing):
        raise TypeError(f"tracing must be a flotilla.Tracing, not {type(tracing).__name__}")
    return tracing or Tracing()


def leave_trace() -> None:
    """Keep the current task's calls out of the trace that started it. Upkeep would otherwise extend it without end."""
    _untraced.set(True)


def trace_parent(tracing: Tracing) -> str:
    """Return the W3C traceparent of a call, or "". It includes unsampled traces, or the server would start its own."""
    if tracing.inject is None or _untraced.get():
        return ""
    parent = _context(tracing).get("traceparent", "")
    return parent.strip() if parent.isascii() and parent.isprintable() else ""


def traced_messages(tracing: Tracing, messages: list[Json]) -> list[Json]:
    """Return copies of the messages with the trace context in their attributes."""
    if not (context := _context(tracing)):
        return messages
    return [{**message, "attributes": {**(message["attributes"] or {}), **context}} for message in messages]


def handler_scope(tracing: Tracing, attributes: Mapping[str, str]) -> AbstractContextManager[object]:
    return contextlib.nullcontext() if tracing.extract is None else tracing.extract(attributes)


def _context(tracing: Tracing) -> dict[str, str]:
    context: dict[str, str] = {}
    try:
        if tracing.inject is not None:
            tracing.inject(context)
    except Exception:
        log.exception("the inject function failed")
        return {}
    return {name: value for name, value in context.items() if isinstance(value, str)}
