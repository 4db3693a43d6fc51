"""The threads on which a blocking callback runs."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable

from . import _host


class Pool:
    """Has a thread for each unfinished call, so that a call never waits for another.

    Switching threads costs more than a short handler. The pool therefore wakes one thread at a time, and that thread
    wakes the next before it starts a call. If the calls are short, it has made them all before the next thread has the
    GIL. Nothing here blocks on a lock, because the garbage collector can call `stop` on any thread at any time.
    """

    def __init__(self, threads: _host.Threads) -> None:
        self._threads = threads
        self._pid = os.getpid()
        self._started = 0
        self._unfinished = 0
        self._calls: deque[Callable[[], None] | None] = deque()  # None stops a thread
        self._idle: list[_host.Latch] = []
        self._waking = _host.original("threading", "Lock")()  # held from a thread's wake-up until it runs

    def submit(self, call: Callable[[], None]) -> None:
        """Start a call, which must not raise. Only the event loop may use this method and `finished`."""
        if self._unfinished == self._started:
            self._threads.start("flotilla-handler", self._serve)
            self._started += 1
        self._unfinished += 1
        self._calls.append(call)
        self._wake()

    def finished(self) -> None:
        """Record that a call has returned."""
        self._unfinished -= 1

    def stop(self) -> None:
        if self._pid == os.getpid():  # a forked process has none of the threads
            self._calls.extend([None] * self._started)
            self._wake()
            self._threads.close()

    def _wake(self) -> None:
        """Wake a thread if a call waits. This must follow each change that can make the condition true."""
        while self._calls and self._idle and self._waking.acquire(False):
            if self._idle:
                self._idle.pop().set()
                return
            self._waking.release()

    def _serve(self) -> None:
        woken = self._threads.latch()
        while True:
            try:
                call = self._calls.popleft()
            except IndexError:
                self._idle.append(woken)
                self._wake()
                woken.wait()
                self._waking.release()
                continue
            self._wake()
            if call is None:
                return
            call()
            del call
