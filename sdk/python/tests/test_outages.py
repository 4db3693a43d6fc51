"""Server crashes, broken connections, and URLs that point to the wrong server."""

import base64
import json
import queue
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import flotilla

from .rig import PATIENCE, Case, Node, eventually, node


class Outages(Case):
    def test_long_running_operations_resume_after_the_server_is_killed(self):
        own = Node()
        self.addCleanup(own.kill)
        self.use(own)
        client = self.connect(self.relay().url)
        jobs, done, errors = client.queue("jobs"), Counter(), []
        begun, go_on = threading.Event(), threading.Event()
        self.addCleanup(go_on.set)

        def handle(message):
            begun.set()
            go_on.wait()
            done[message.text] += 1

        client.configs.publish("limits", {"max": 1})
        limits = client.configs.watch("limits", dict)
        changes = client.kv.watch(prefix="k")
        lock = client.locks.acquire("reports", ttl=3600)
        brief = client.locks.acquire("brief", ttl=3)
        client.registry.register("orders", "localhost", 80, ttl=PATIENCE)
        consumer = jobs.consume(handle, visibility=3600, on_error=lambda error, message: errors.append(error))
        jobs.send("before")
        self.assertTrue(begun.wait(PATIENCE))
        revisions = [client.kv.put("k", str(number)) for number in range(5)]
        seen = [changes.poll(PATIENCE).revision for _ in range(2)]

        with ThreadPoolExecutor(2) as pool:
            waiting = pool.submit(client.locks.acquire, "reports", ttl=3600, wait=2 * PATIENCE)
            [waiter] = eventually(lambda: client.locks.get("reports").waiters)
            with self.node.down():
                go_on.set()  # the acknowledgement has to wait for the server
                adding = pool.submit(client.kv.add, "n")
                self.assertTrue(brief.wait_lost(PATIENCE))
                eventually(lambda: not client.state.connected)
                self.assertEqual(limits.value, {"max": 1})
            self.assertEqual(adding.result().value, 1)
            client.kv.put("fenced", "", fence=lock.fence)
            self.assertTrue(lock.held)
            lock.release()
            self.assertEqual(waiting.result().token, waiter.token)

        revisions += [client.kv.put("k", str(number)) for number in range(5)]
        seen += [changes.poll(PATIENCE).revision for _ in range(8)]
        self.assertEqual(seen, revisions)
        jobs.send("after")
        eventually(lambda: done["after"])
        consumer.close()
        info = jobs.info()
        self.assertEqual((done, errors, info.ready, info.in_flight), ({"before": 1, "after": 1}, [], 0, 0))
        client.configs.publish("limits", {"max": 2})
        eventually(lambda: limits.value == {"max": 2})
        eventually(lambda: client.registry.resolve("orders"))
        eventually(lambda: client.state.connected)

    def test_a_wait_that_times_out_during_an_outage_reports_the_outage(self) -> None:
        self.client.locks.acquire("reports", ttl=3600)
        waits: dict[bytes, Callable[[flotilla.Client], object]] = {
            b"/AwaitLock": lambda client: client.locks.acquire("reports", ttl=3600, wait=1),
            b"/AwaitMessages": lambda client: client.queue("jobs").receive(wait=5),
        }
        for request, wait in waits.items():
            with self.subTest(request), self.assertRaises(flotilla.UnavailableError):
                relay = self.relay()
                relay.fail_from = request
                wait(self.connect(relay.url, timeout=5))

    def test_a_watch_delivers_each_change_exactly_once_across_broken_connections(self):
        relay = self.relay()
        changes = self.connect(relay.url).kv.watch(prefix="")
        revisions, seen = [], []
        for _ in range(5):
            relay.silent = True
            revisions.append(self.client.kv.put("lost on the way", ""))
            relay.cut()
            relay.silent = False
            relay.cut()
            revisions += [self.client.kv.put("a", ""), self.client.kv.put("b", "")]
            seen += [changes.poll(PATIENCE).revision for _ in range(2)]
        seen += [changes.poll(PATIENCE).revision for _ in range(5)]
        self.assertEqual(seen, revisions)

    def test_a_write_whose_response_is_lost_is_applied_once(self):
        relay = self.relay()
        client = self.connect(relay.url)
        relay.lose_answer_to = b"/Add"
        self.assertEqual(client.kv.add("n").value, 1)
        relay.lose_answer_to = b"/AcquireLock"
        client.locks.acquire("reports", wait=0)
        self.client.queue("jobs").send("job")
        relay.lose_answer_to = b"/ReceiveMessages"
        deliveries = queue.Queue()
        with client.queue("jobs").consume(lambda message: deliveries.put(message.deliveries), visibility=3600):
            self.assertEqual(deliveries.get(timeout=PATIENCE), 1)
        self.assertIsNone(relay.lose_answer_to)

    def test_an_error_says_whether_the_change_may_have_been_applied(self):
        relay = self.relay()
        client = self.connect(relay.url)
        client.kv.get("a")  # open a connection first
        relay.silent = True
        for call, unknown in [(lambda kv: kv.put("a", ""), True), (lambda kv: kv.get("a"), False)]:
            with self.assertRaises(flotilla.UnavailableError) as caught:
                call(client.with_timeout(0.2).kv)
            if not unknown or relay.requests > 1:
                self.assertEqual(caught.exception.outcome_unknown, unknown)

    def test_a_write_that_never_connected_is_reported_as_not_applied(self):
        # The test makes the deadline expire after the third attempt has failed. A real timeout could expire in the
        # middle of an attempt.
        credential = mock.Mock(return_value=self.api_key)  # called once per attempt
        clock = mock.Mock(monotonic=lambda: time.monotonic() + (PATIENCE if credential.call_count >= 3 else 0))
        with mock.patch("flotilla._calls.time", clock), self.assertRaises(flotilla.UnavailableError) as caught:
            self.connect(self.refusing_url(), credential).kv.put("a", "")
        self.assertFalse(caught.exception.outcome_unknown)

    def test_calls_and_watches_fail_over_to_the_next_server(self):
        relay = self.relay()
        urls = [self.refusing_url(), self.impostor(503, b"busy"), self.impostor(404, b""), relay.url, node().url]
        client = self.connect(",".join(urls), keep_url_order=True)
        self.connect(urls[2:]).kv.watch("a").close()
        client.kv.put("a", "1")
        changes = client.kv.watch("a")
        relay.silent = True
        self.assertEqual(client.kv.add("a").value, 2)
        self.assertEqual(changes.poll(30).entry.text, "2")  # the watch fails over before its idle timeout

    def test_a_non_flotilla_server_is_reported_as_wrong_server(self):
        for status, body in [(404, b"not found"), (200, b"<html>"), (200, b"[]"), (301, b"")]:
            client = self.connect(self.impostor(status, body))
            for call in (client.kv.get, client.kv.watch):
                with self.subTest(status=status, body=body), self.refused(flotilla.FlotillaError, "WRONG_SERVER"):
                    call("a")
        with self.assertRaisesRegex(flotilla.FlotillaError, "use http://"):
            self.connect(node().url.replace("http:", "https:")).kv.get("a")

    def test_a_quota_error_is_not_retried_if_the_retry_delay_exceeds_the_timeout(self):
        quota_exceeded_for_an_hour = bytes([0x08, 21, 0x22, 3, 0x08, 0x90, 0x1C])
        detail = {"type": "flotilla.v1.ErrorInfo", "value": base64.b64encode(quota_exceeded_for_an_hour).decode()}
        url = self.impostor(429, json.dumps({"code": "resource_exhausted", "details": [detail]}).encode())
        with self.refused(flotilla.QuotaError, "QUOTA_EXCEEDED") as caught:
            self.connect(url).kv.put("a", "")
        self.assertEqual((caught.exception.retry_after, caught.exception.outcome_unknown), (3600, False))

    def test_the_credential_is_fetched_for_each_call(self):
        keys = [self.api_key]
        client = self.connect(api_key=keys.pop)
        client.kv.get("a")
        with self.refused(flotilla.AccessError, "UNAUTHENTICATED"):
            client.kv.get("a")

    def test_closing_the_client_cancels_pending_waits(self):
        self.connect().locks.acquire("reports", ttl=3600)
        changes = self.client.kv.watch("a")
        with ThreadPoolExecutor(2) as pool:
            waits = [pool.submit(changes.poll, PATIENCE), pool.submit(self.client.locks.acquire, "reports")]
            try:
                eventually(lambda: self.client.locks.get("reports").waiters)
            finally:
                self.client.close()
        for wait in waits:
            self.assertIsInstance(wait.exception(), flotilla.ClosedError)
        self.assertRaises(flotilla.ClosedError, self.client.kv.get, "a")

    def impostor(self, status, body):
        """Return the address of a server that sends the same response to every request."""

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                self.rfile.read(int(self.headers.get("content-length", 0)))
                self.send_response(status)
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"
