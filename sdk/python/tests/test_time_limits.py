"""Time limits and snoozes in consumers. The shared scenarios cover the individual calls."""

import asyncio
import threading
from dataclasses import replace
from datetime import timedelta

import flotilla

from .rig import NAMESPACE, PATIENCE, Case, eventually

ONE_ATTEMPT = flotilla.QueueSettings(job_retention=3600, deliveries_max=1, dead_letter_queue="dead")


class TimeLimits(Case):
    def setUp(self) -> None:
        super().setUp()
        self.queue = self.client.queue("jobs")
        self.queue.configure(replace(ONE_ATTEMPT, attempt_timeout=1))
        self.hung = self.queue.send("hung")
        self.events: list[str] = []

    def report(self, error: flotilla.FlotillaError, _: object) -> None:
        self.events.append(error.reason)

    def assert_timed_out(self) -> None:
        with self.assertRaisesRegex(flotilla.JobError, "time limit"):
            self.queue.wait_job(self.hung)

    def test_a_blocking_handler_sees_its_cancellation_and_is_reported_if_it_keeps_running(self) -> None:
        release, noticed = threading.Event(), []

        def handle(message: flotilla.Message) -> None:
            if message.id == self.hung.id:
                eventually(lambda: message.cancelled)
                noticed.append(message.timed_out)
                release.wait(2 * PATIENCE)

        self.closing(self.queue.consume(handle, concurrency=1, visibility=3600, on_error=self.report))
        self.addCleanup(release.set)
        self.assertEqual(eventually(lambda: noticed), [True])
        waiting = self.queue.send("next")
        eventually(lambda: self.events)
        self.assert_timed_out()
        self.assertEqual(self.queue.job(waiting).state, "ready", "the handler keeps its slot")
        release.set()
        eventually(lambda: len(self.events) > 1)
        self.assertEqual(self.events[:2], ["HANDLER_STUCK", "ATTEMPT_TIMED_OUT"])

    def test_an_async_handler_is_cancelled(self) -> None:
        async def run() -> None:
            async with flotilla.AsyncClient(self.node.url, self.api_key, namespace=NAMESPACE, timeout=PATIENCE) as own:
                hang = asyncio.Event().wait
                async with own.queue("jobs").consume(lambda _: hang(), visibility=3600, on_error=self.report):
                    await asyncio.to_thread(eventually, lambda: "ATTEMPT_TIMED_OUT" in self.events)

        asyncio.run(run())
        self.assert_timed_out()


class Snoozes(Case):
    def test_a_snooze_uses_no_attempt_and_is_not_reported(self) -> None:
        self.assertRaisesRegex(flotilla.InvalidError, "12 h", flotilla.Snooze, timedelta(hours=13))
        queue, errors = self.client.queue("jobs"), []
        queue.configure(ONE_ATTEMPT)
        sent = queue.send("later")

        def handle(_: flotilla.Message) -> None:
            raise flotilla.Snooze(3600)

        with queue.consume(handle, visibility=3600, on_error=lambda error, _: errors.append(error)):
            eventually(lambda: queue.job(sent).state not in ("ready", "running"))
        job = queue.job(sent)
        self.assertEqual((job.state, job.attempts, job.failures, errors), ("delayed", 0, [], []))
        self.assertGreater(job.due_at - job.sent_at, timedelta(minutes=59))
