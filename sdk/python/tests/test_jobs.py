"""Tracked jobs. The shared scenarios cover the individual calls."""

import asyncio
import builtins
import contextlib
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from unittest import mock
from wsgiref.simple_server import WSGIRequestHandler, make_server

import flotilla

from .rig import PATIENCE, Case, eventually


@dataclass
class Repeat:
    count: int


@dataclass
class Text:
    text: str


repeat = flotilla.JobKind("repeat", Repeat).returning(Text)


class TrackedJobs(Case):
    def setUp(self) -> None:
        super().setUp()
        self.queue = self.client.queue("jobs")
        self.queue.configure(flotilla.QueueSettings(job_retention=3600))
        self.jobs = flotilla.Jobs()
        self.jobs.handler(repeat)(lambda args, _: Text("é" * args.count) if args.count else "not a Text")

    def test_a_job_result_is_stored_only_if_it_is_valid_for_its_job_kind(self) -> None:
        plain = flotilla.JobKind("plain", Repeat)
        self.jobs.handler(plain)(lambda *_: object())
        good, large, wrong, other = self.queue.send_all([*(repeat(Repeat(n)) for n in (2, 9000, 0)), plain(Repeat(1))])
        with self.queue.consume(self.jobs.handle, on_error=lambda *_: None):
            self.assertEqual(self.queue.job_result(repeat, good.handle), Text("éé"))
            for sent, cause in (large, "16 KiB"), (wrong, "requires Text"):
                with self.assertRaisesRegex(flotilla.JobError, cause) as caught:
                    self.queue.wait_job(sent)
                self.assertEqual((caught.exception.reason, caught.exception.job.attempts), ("JOB_DEAD", 1))
            self.assertEqual(self.queue.wait_job(other).result, b"")
        with self.refused(flotilla.NotFoundError, "JOB_NOT_FOUND"):
            self.queue.wait_job(999_999)

    def test_a_cancellation_stops_an_async_handler_without_a_nack(self) -> None:
        relay, errors = self.relay(), []
        relay.recorded = bytearray()

        async def run() -> None:
            started = asyncio.Event()

            @self.jobs.handler(repeat)
            async def handle(args: Repeat, message: flotilla.AsyncMessage) -> Text:
                if not args.count:
                    await message.report_progress("started")
                    started.set()
                    await asyncio.Future()
                return Text("next")

            async with flotilla.AsyncClient(relay.url, self.api_key, namespace=self.namespace) as client:
                queue = client.queue("jobs")
                endless, following = await queue.send_all([repeat(Repeat(0)), repeat(Repeat(1))])
                options = {"concurrency": 1, "visibility": 3600, "on_error": lambda error, _: errors.append(error)}
                async with queue.consume(self.jobs.handle, **options):
                    await started.wait()
                    await queue.cancel_job(endless)
                    self.assertEqual(await queue.job_result(repeat, following), Text("next"))

        with mock.patch("flotilla._consumer._JOB_HEARTBEAT_SECONDS", 0.1):
            asyncio.run(asyncio.wait_for(run(), PATIENCE))
        self.assertEqual(errors, [])
        self.assertNotIn(b"NackMessages", relay.recorded)
        self.assertRegex(relay.recorded.decode("latin-1"), r'"visibility":"3600[.0]*s","progress"')

    def assert_untried(self, sent) -> None:
        job = self.queue.job(sent)
        self.assertEqual((job.state, job.attempts, list(job.failures)), ("ready", 0, []))

    def test_a_blocking_handler_that_notices_a_shutdown_is_not_acknowledged(self) -> None:
        started = threading.Barrier(5)

        @self.jobs.handler(repeat)
        def handle(args: Repeat, message: flotilla.Message) -> Text | None:
            started.wait(PATIENCE)
            # The last job finishes after its cancellation, but never looks at it.
            eventually(lambda: message._inner._cancelled if args.count == 3 else message.cancelled)
            if args.count == 2:
                message.ack()
            return Text("done") if args.count else None

        empty, partial, explicit, unaware = self.queue.send_all([repeat(Repeat(n)) for n in range(4)])
        with self.queue.consume(self.jobs.handle, grace=0):
            started.wait(PATIENCE)
        self.assert_untried(empty)
        self.assert_untried(partial)
        self.assertEqual(self.queue.job(explicit).state, "done")
        self.assertEqual(self.queue.job_result(repeat, unaware), Text("done"))

    def test_an_async_handler_that_swallows_its_cancellation_is_not_acknowledged(self) -> None:
        async def run() -> None:
            started = asyncio.Event()

            async def handle(_: flotilla.AsyncMessage) -> None:
                started.set()
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Future()

            async with flotilla.AsyncClient(self.node.url, self.api_key, namespace=self.namespace) as client:
                async with client.queue("jobs").consume(handle, grace=0):
                    await started.wait()

        sent = self.queue.send("x")
        asyncio.run(asyncio.wait_for(run(), PATIENCE))
        self.assert_untried(sent)

    def test_progress_from_an_outage_is_sent_afterwards(self) -> None:
        relay, reported, finish = self.relay(), threading.Event(), threading.Event()

        def handle(message: flotilla.Message) -> None:
            relay.silent = True
            message.report_progress("first")
            message.report_progress("latest")
            reported.set()
            finish.wait(PATIENCE)

        sent = self.queue.send("x")
        with mock.patch("flotilla._consumer._JOB_HEARTBEAT_SECONDS", 0.5):
            with self.connect(relay.url).queue("jobs").consume(handle, visibility=3600, concurrency=1):
                self.addCleanup(finish.set)
                self.assertTrue(reported.wait(PATIENCE))
                relay.silent = False
                relay.cut()
                eventually(lambda: self.queue.job(sent).progress == b"latest")
                finish.set()
        self.assertEqual(self.queue.wait_job(sent).attempts, 1)

    def test_the_last_progress_of_a_throttled_handler_is_stored(self) -> None:
        key = self.client.tenant.create_api_key(limits=flotilla.ApiKeyLimits(requests_per_second=5))
        sent = self.queue.send("x")

        def handle(message: flotilla.Message) -> None:
            for step in range(800, 1000):
                message.report_progress(str(step))

        with self.connect(api_key=key.secret).queue("jobs").consume(handle):
            self.assertEqual(self.queue.wait_job(sent, timeout=PATIENCE).progress, b"999")

    @unittest.skipIf(sys.version_info < (3, 11), "exception groups require Python 3.11")
    def test_a_permanent_error_in_an_exception_group_is_not_retried(self) -> None:
        def handle(_: flotilla.Message) -> None:
            group = builtins.ExceptionGroup
            raise group("outer", [OSError(), group("inner", [flotilla.PermanentError("no such address")])])

        sent = self.queue.send("x")
        with self.queue.consume(handle, on_error=lambda *_: None):
            with self.assertRaisesRegex(flotilla.JobError, "no such address"):
                self.queue.wait_job(sent, timeout=PATIENCE)

    def test_waiting_for_a_job_result_survives_a_lost_connection(self) -> None:
        relay, sent = self.relay(), self.queue.send(repeat(Repeat(1)))
        relay.lose_answer_to = b"GetJob"
        with ThreadPoolExecutor() as threads:
            result = threads.submit(self.connect(relay.url).queue("jobs").job_result, repeat, sent, timeout=PATIENCE)
            eventually(lambda: relay.lose_answer_to is None)
            with self.queue.consume(self.jobs.handle):
                self.assertEqual(result.result(), Text("é"))

    def test_listing_reads_all_pages(self) -> None:
        sent = self.queue.send_all(["x"] * 101)
        self.assertEqual([job.id for job in self.queue.jobs("ready")], [one.id for one in sent])

    def test_a_push_handler_returns_a_result(self) -> None:
        with make_server("127.0.0.1", 0, None) as server, mock.patch.object(WSGIRequestHandler, "log_message"):
            secret = self.client.push_targets.set("jobs", f"http://127.0.0.1:{server.server_port}")
            server.set_app(flotilla.PushHandler(self.jobs.handle, secret=secret).wsgi)
            threading.Thread(target=server.handle_request, daemon=True).start()
            sent = self.queue.send(repeat(Repeat(3)))
            self.assertEqual(self.queue.job_result(repeat, sent, timeout=PATIENCE), Text("ééé"))
