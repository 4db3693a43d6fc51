"""The pool of handler threads wakes one thread at a time, and must never leave a call waiting."""

import queue
import sys
import threading
import unittest

from flotilla._host import Threads
from flotilla._pool import Pool

SIZE = 8


class Pools(unittest.TestCase):
    def test_blocking_calls_all_run_at_once_on_the_same_threads(self) -> None:
        self.addCleanup(sys.setswitchinterval, sys.getswitchinterval())
        sys.setswitchinterval(1e-6)
        pool, together = Pool(Threads()), threading.Barrier(SIZE, timeout=60)
        finished: queue.SimpleQueue[threading.Thread] = queue.SimpleQueue()
        threads = set()

        def call() -> None:
            together.wait()
            finished.put(threading.current_thread())

        for _ in range(SIZE):
            pool.submit(call)
        for left in reversed(range(200 * SIZE)):  # each call is replaced while its thread is about to become idle
            threads.add(finished.get(timeout=60))
            pool.finished()
            if left >= SIZE:
                pool.submit(call)
        self.assertEqual(len(threads), SIZE)

        pool.stop()
        for thread in threads:
            thread.join(60)
            self.assertFalse(thread.is_alive())
