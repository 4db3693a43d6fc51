"""What the client's background thread needs to know about the process that it runs in: gevent and uWSGI.

gevent replaces threads with greenlets. asyncio tracks the running event loop per operating system thread, so a loop in
a greenlet would be visible to all other greenlets, and Django would reject their queries. The client's loop therefore
always gets a real thread. Callers still wait cooperatively, and the application's functions still run in greenlets.
"""

from __future__ import annotations

import importlib
import select
import sys
import threading
from collections.abc import Callable
from typing import Any


def patched(module: str) -> bool:
    """Report whether gevent has patched a module of the standard library."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched(module))


def cooperative() -> bool:
    """Report whether callers are greenlets, which must not block their thread."""
    return "gevent.monkey" in sys.modules and (patched("socket") or patched("threading") or patched("select"))


def original(module: str, name: str) -> Any:
    """Return a member of a standard module as it was before gevent patched it."""
    if patched(module):
        return sys.modules["gevent.monkey"].get_original(module, name)
    return getattr(sys.modules[module], name)


def thread_id() -> int:
    """Return the id of the operating system thread."""
    return int(original("_thread", "get_ident")())


def readable(connection: Any, seconds: float) -> bool:
    """Wait until a socket has data or was closed by its peer, and report whether that is so."""
    if not hasattr(select, "poll"):  # Windows. Elsewhere, select fails for high descriptors.
        return bool(original("select", "select")([connection], [], [], seconds)[0])
    poll = original("select", "poll")()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(seconds * 1000))


def check_threads() -> None:
    """Raise if background threads cannot run. Without threads, uWSGI never releases the GIL between requests."""
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        raise RuntimeError("flotilla.Client needs a background thread: start uWSGI with --enable-threads")


class Latch:
    """Wakes one waiting thread from any other thread. Each `set` ends one `wait`."""

    def __init__(self) -> None:
        self._lock = original("threading", "Lock")()
        self._lock.acquire()

    def set(self) -> None:
        self._lock.release()

    def wait(self, timeout: float | None = None) -> bool:
        return bool(self._lock.acquire(timeout=-1 if timeout is None else timeout))


class _GreenLatch(Latch):
    """A latch that a greenlet waits for, while the others keep running."""

    def __init__(self, hub: Any) -> None:
        self._hub = hub
        self._event = importlib.import_module("gevent.event").Event()

    def set(self) -> None:
        self._hub.loop.run_callback_threadsafe(self._event.set)

    def wait(self, timeout: float | None = None) -> bool:
        if not self._event.wait(timeout):
            return False
        self._event.clear()
        return True


def latch() -> Latch:
    """Return a latch that the caller can wait for."""
    if patched("socket") or patched("threading"):
        gevent = sys.modules["gevent"]
        if gevent.getcurrent() is not (hub := gevent.get_hub()):  # the hub runs signal handlers, and cannot yield
            return _GreenLatch(hub)
    return Latch()


class Threads:
    """Starts real daemon threads."""

    def start(self, name: str, function: Callable[[], None]) -> None:
        if patched("threading"):
            original("_thread", "start_new_thread")(function, ())
        else:
            threading.Thread(target=function, name=name, daemon=True).start()

    def latch(self) -> Latch:
        """Return a latch for threads created by `start`."""
        return Latch()

    def close(self) -> None:
        pass


class _Greenlets(Threads):
    """Starts greenlets on the thread that has created it. Any thread may call its methods."""

    def __init__(self) -> None:
        self._gevent = sys.modules["gevent"]
        self._hub = self._gevent.get_hub()
        # Without an active watcher, gevent raises LoopExit in a program that only waits for a handler to be called.
        self._watcher = self._hub.loop.async_()
        self._watcher.start(lambda: None)

    def start(self, name: str, function: Callable[[], None]) -> None:
        self._hub.loop.run_callback_threadsafe(self._gevent.spawn, function)

    def latch(self) -> Latch:
        return _GreenLatch(self._hub)

    def close(self) -> None:
        self._hub.loop.run_callback_threadsafe(self._watcher.close)


def application_threads() -> Threads:
    """Return the kind of threads that the caller's application uses."""
    return _Greenlets() if patched("threading") else Threads()
