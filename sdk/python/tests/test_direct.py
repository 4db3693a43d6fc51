"""The calls that a busy blocking client sends from the caller's thread."""

import asyncio
import os
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import flotilla
from flotilla._direct import Direct
from flotilla._http import Http

from .rig import PATIENCE, Case, eventually


def direct_of(client: flotilla.Client) -> Direct:
    return client._inner._caller.shared._link.directs[0]


def warm_up(client: flotilla.Client) -> None:
    """Make calls until the client has a connection for its callers' threads."""

    def connected() -> bool:
        for _ in range(10):
            client.kv.get("warm")
        return bool(direct_of(client)._idle)

    eventually(connected)


class DirectCase(Case):
    def setUp(self) -> None:
        super().setUp()
        # With one connection and no handover, the path of each call is certain.
        self.patch("flotilla._direct._CONNECTIONS_MAX", 1)
        self.patch("flotilla._direct._PATIENCE_SECONDS", PATIENCE)
        self.patch("flotilla._calls._ATTEMPT_SECONDS", 2 * PATIENCE)
        for name in "_direct.IDLE_SECONDS", "_thread_connection.IDLE_SECONDS", "_thread_connection._STALL_SECONDS":
            self.patch(f"flotilla.{name}", PATIENCE)
        self.line = self.relay()
        self.busy = self.connect(self.line.url)
        warm_up(self.busy)
        self.line.recorded = bytearray()

    def patch(self, name: str, value: object) -> None:
        patch = mock.patch(name, value)
        patch.start()
        self.addCleanup(patch.stop)

    def await_request(self, method: bytes) -> None:
        eventually(lambda: method + b" HTTP/1.1" in self.line.recorded)

    def behind_a_leader(self, calls: list[Callable[[], Any]], lose: bytes | None = None) -> list[Any]:
        """Queue up calls while the connection is busy, and return their results or errors."""
        with ThreadPoolExecutor(len(calls) + 1) as threads:
            with self.line.paused():
                leading = threads.submit(self.busy.kv.get, "first")
                self.await_request(b"/Get")
                futures = [threads.submit(call) for call in calls]
                eventually(lambda: len(direct_of(self.busy)._waiting) == len(calls))
                self.line.lose_answer_to = lose
            self.assertIsNone(leading.result())
        return [future.exception() or future.result() for future in futures]


class DirectCalls(DirectCase):
    def test_simple_calls_do_not_use_the_event_loop(self) -> None:
        kv, jobs = self.busy.kv, self.busy.queue("jobs")
        self.client.kv.put("large", bytes(1_000_000))
        with mock.patch("flotilla._bridge.run", side_effect=AssertionError), mock.patch("flotilla._kv._PAGE_KEYS", 2):
            revisions = [kv.put(f"k{number}", "v") for number in range(5)]
            self.assertEqual([entry.revision for entry in kv.range("k")], revisions)
            self.assertEqual(kv.get("large").value, bytes(1_000_000))
            sent = jobs.send("job")
            [message] = jobs.receive()
            self.assertEqual(message.id, sent.id)
            message.ack()
            self.assertTrue(self.busy.transaction([flotilla.txn.put("a", "")]).succeeded)
            self.assertTrue(self.busy.rate_limiter(1, 3600).check("a"))

    def test_calls_that_need_the_event_loop_move_there(self) -> None:
        self.assertEqual(self.busy.queue("jobs").receive(wait=0.2), [])
        lock = self.busy.locks.acquire("reports", ttl=3600)
        self.busy.transaction([flotilla.txn.release(lock)])
        self.assertEqual((lock.held, lock.lost), (False, None))
        limiter = self.busy.rate_limiter(1, 3600)
        self.assertEqual([limiter.check("a").allowed for _ in range(3)], [True, False, False])
        self.assertEqual(len(self.busy._inner._caller.shared._link.denials._denials), 1)

    def test_waiting_threads_share_a_request_but_fail_independently(self) -> None:
        kv = self.busy.kv
        calls = [lambda: kv.add("n").value] * 8 + [lambda: kv.put("missing", "", if_exists=True)]
        *sums, conflict = self.behind_a_leader(calls)
        self.assertEqual(sorted(sums), list(range(1, 9)))
        self.assertEqual((conflict.reason, conflict.outcome_unknown), ("KEY_NOT_FOUND", False))
        self.assertEqual(self.line.recorded.count(b"POST /"), 2)

    def test_a_malformed_call_does_not_fail_its_batch(self) -> None:
        kv = self.busy.kv
        total, malformed = self.behind_a_leader([lambda: kv.add("n").value, lambda: kv.get("n", revision=1 << 70)])
        self.assertEqual(total, 1)
        self.assertIsInstance(malformed, flotilla.InvalidError)

    def test_a_batch_whose_response_is_lost_is_applied_once(self) -> None:
        sums = self.behind_a_leader([lambda: self.busy.kv.add("n").value] * 4, lose=b"/Batch")
        self.assertIsNone(self.line.lose_answer_to)
        self.assertEqual((sorted(sums), self.client.kv.get("n").text), ([1, 2, 3, 4], "4"))

    def test_a_slow_request_is_awaited_on_the_event_loop_and_not_sent_again(self) -> None:
        self.patch("flotilla._direct._PATIENCE_SECONDS", 0.01)
        with mock.patch.object(Direct, "outcome", autospec=True, side_effect=Direct.outcome) as awaited:
            with ThreadPoolExecutor(1) as threads, self.line.paused():
                adding = threads.submit(self.busy.kv.add, "n")
                eventually(lambda: awaited.called)
        self.assertEqual((adding.result().value, self.line.recorded.count(b"/Add HTTP")), (1, 1))

    def test_a_write_that_times_out_has_an_unknown_outcome(self) -> None:
        self.line.silent = True
        with self.refused(flotilla.UnavailableError, "TIMEOUT") as caught:
            self.busy.with_timeout(0.2).kv.put("a", "")
        self.assertTrue(caught.exception.outcome_unknown)

    def test_a_call_to_a_silent_server_is_hedged(self) -> None:
        self.patch("flotilla._direct._PATIENCE_SECONDS", 0.01)
        self.patch("flotilla._endpoints._HEDGE_SECONDS", PATIENCE)
        client = self.connect([self.line.url, self.node.url], keep_url_order=True)
        warm_up(client)
        self.patch("flotilla._endpoints._HEDGE_SECONDS", 0)
        self.line.silent = True
        self.assertEqual(client.kv.add("n").value, 1)
        self.await_request(b"/Add")

    def test_a_connection_that_the_server_has_closed_is_not_used(self) -> None:
        [connection] = direct_of(self.busy)._idle
        self.line.cut()
        self.assertTrue(connection.responds(PATIENCE))
        with mock.patch.object(Direct, "outcome", side_effect=AssertionError):
            self.assertEqual(self.busy.kv.add("n").value, 1)

    def test_closing_the_client_ends_a_call_and_its_connection(self) -> None:
        self.line.silent = True
        with ThreadPoolExecutor(1) as threads:
            putting = threads.submit(self.busy.kv.put, "a", "")
            self.await_request(b"/Put")
            self.busy.close()
        self.assertEqual((putting.exception().reason, putting.exception().outcome_unknown), ("CLOSED", True))
        eventually(lambda: not self.line.open_connections)

    def test_a_signal_handler_can_make_calls_and_raise_an_exception(self) -> None:
        self.patch("flotilla._direct._PATIENCE_SECONDS", 0.01)
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.getsignal(signal.SIGUSR1))
        for count, error in enumerate([KeyboardInterrupt, TimeoutError], 1):

            def handle(*_: object) -> None:
                self.assertEqual(self.busy.kv.add("n").value, count)
                raise error

            signal.signal(signal.SIGUSR1, handle)
            warm_up(self.busy)
            [connection] = direct_of(self.busy)._idle
            waits = mock.Mock(side_effect=lambda seconds: seconds and signal.raise_signal(signal.SIGUSR1))
            with mock.patch.object(connection, "responds", waits), self.assertRaises(error):
                self.busy.with_timeout(PATIENCE).kv.get("a")
            self.assertEqual(self.busy.kv.get("n").text, str(count))

    def test_a_forked_child_does_not_use_the_connections_of_its_parent(self) -> None:
        before = self.line.connections
        if (child := os.fork()) == 0:
            try:
                self.busy.kv.add("n")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        self.assertEqual(self.busy.kv.add("n").value, 2)
        self.assertGreater(self.line.connections, before)

    def test_a_connection_is_not_used_after_a_process_freeze(self) -> None:
        clock = mock.Mock(monotonic=lambda: time.monotonic() + 2 * PATIENCE)
        with mock.patch("flotilla._thread_connection.time", clock):
            with mock.patch.object(Http, "call", autospec=True, side_effect=Http.call) as on_loop:
                self.busy.kv.get("a")
        self.assertTrue(on_loop.called)

    def test_a_blocking_call_works_inside_another_event_loop(self) -> None:
        async def work() -> object:
            self.busy.kv.put("a", "")
            with self.refused(flotilla.ConflictError, "KEY_EXISTS"):
                self.busy.kv.put("a", "", if_absent=True)
            return [entry.key for entry in self.busy.kv.range("a")]

        self.assertEqual(asyncio.run(work()), ["a"])


class ManyThreads(Case):
    def test_each_add_is_applied_once_while_connections_break(self) -> None:
        relay = self.relay()
        client = self.connect(relay.url)
        warm_up(client)

        def add(_: int) -> int:
            if (value := client.kv.add("n").value) % 300 == 0:
                relay.cut()
            return value

        with ThreadPoolExecutor(12) as threads:
            self.assertEqual(sorted(threads.map(add, range(1000))), list(range(1, 1001)))
