"""Consumers merge their acknowledgements, and prefetch while their handlers are quick."""

import asyncio
import threading
import unittest
from collections import Counter
from unittest import mock

import flotilla
from flotilla._prefetch import Prefetch

from .rig import PATIENCE, Case, eventually

AHEAD = 5


class Consumers(Case):
    def setUp(self) -> None:
        super().setUp()
        self.jobs = self.client.queue("jobs")
        self.jobs.configure(flotilla.QueueSettings())
        self.handled: list[tuple[str, int]] = []
        self.steps = threading.Semaphore(0)
        # Handlers always count as quick, and prefetched messages are held until a test says otherwise.
        for patch in (
            mock.patch.object(Prefetch, "_quick", True),
            mock.patch.object(Prefetch, "messages", property(lambda prefetch: AHEAD if prefetch.version else 0)),
            mock.patch("flotilla._prefetch._FIRST_CHECK", 1),
            mock.patch("flotilla._consumer.HOLD_SECONDS", 3600),
        ):
            patch.start()
            self.addCleanup(patch.stop)

    def handle(self, message: flotilla.Message) -> None:
        self.handled.append((message.text, message.deliveries))
        self.steps.acquire()

    def start(self) -> flotilla.Consumer:
        """Return an idle consumer that has read the queue's settings."""
        self.jobs.send("first")
        consumer = self.closing(self.jobs.consume(self.handle, concurrency=1, visibility=3600))
        self.addCleanup(self.steps.release, 1000)
        self.steps.release()
        eventually(lambda: consumer._inner._prefetch._until_check > 1 and self.counts() == (0, 0))
        return consumer

    def reach_third_message(self) -> None:
        """Send a backlog, and block in a handler whose receive came after a full response."""
        self.jobs.send_all(map(str, range(20)))
        self.steps.release(2)
        eventually(lambda: len(self.handled) == 4)

    def counts(self) -> tuple[int, int]:
        info = self.jobs.info()
        return info.ready, info.in_flight

    def assert_finishes_without_redelivery(self, consumer: flotilla.Consumer) -> None:
        self.steps.release(1000)
        eventually(lambda: self.counts() == (0, 0))
        consumer.close()
        self.assertEqual(Counter(self.handled[1:]), Counter((str(number), 1) for number in range(20)))

    def test_stopping_returns_prefetched_messages_without_using_an_attempt(self) -> None:
        consumer = self.start()
        self.reach_third_message()
        eventually(lambda: self.counts() == (17 - AHEAD, 1 + AHEAD))
        consumer.stop()
        eventually(lambda: self.counts() == (17, 1))
        self.assertEqual(len(self.handled), 4)
        self.assertEqual([message.deliveries for message in self.jobs.receive(100)], [1] * 17)

    def test_messages_that_wait_too_long_are_returned_without_using_an_attempt(self) -> None:
        consumer = self.start()
        with mock.patch("flotilla._consumer.HOLD_SECONDS", 0), mock.patch("flotilla._prefetch._FIRST_CHECK", 1000):
            self.reach_third_message()
            eventually(lambda: not consumer._inner._prefetch.version and self.counts() == (17, 1))
        self.assert_finishes_without_redelivery(consumer)

    def test_a_change_of_the_settings_ends_prefetching_at_once(self) -> None:
        consumer = self.start()
        self.assertTrue(consumer._inner._prefetch.version)
        self.jobs.configure(flotilla.QueueSettings(deliveries_max=1, dead_letter_queue="dead"))
        self.reach_third_message()
        eventually(lambda: self.counts() == (17, 1))
        self.assert_finishes_without_redelivery(consumer)

    def test_only_queues_without_order_or_limits_are_prefetched(self) -> None:
        for allowed, settings in [
            (True, {"visibility": 60, "messages_max": 100, "dedup_window": 60, "job_retention": 60}),
            (False, {"deliveries_max": 5, "dead_letter_queue": "dead"}),
            (False, {"fifo": True}),
            (False, {"in_flight_max": 5}),
            (False, {"group_in_flight_max": 5}),
            (False, {"deliveries_per_second": 1000}),
            (False, {"group_deliveries_per_second": 1000}),
            (False, {"retention": 3600}),
        ]:
            with self.subTest(settings):
                self.jobs.configure(flotilla.QueueSettings(**settings))
                with self.start() as consumer:
                    self.assertEqual(bool(consumer._inner._prefetch.version), allowed)


class Estimate(unittest.TestCase):
    def test_one_round_trip_of_work_is_prefetched_while_handlers_are_quicker_than_that(self) -> None:
        unit = 2**-10
        for round_trip, handler, messages in [(4, 1, 40), (4, 5, 0), (4, 0, 100), (1000, 32, 8), (1000, 64, 0)]:
            prefetch = Prefetch(mock.Mock(), "jobs", 10)
            prefetch.version = 1
            prefetch.received(round_trip * unit)
            prefetch.handled(handler * unit)
            self.assertEqual(prefetch.messages, messages, (round_trip, handler))


class Acknowledgements(Case):
    def test_acks_share_a_request_that_is_applied_once_but_fail_independently(self) -> None:
        relay, errors = self.relay(), []
        relay.recorded, relay.lose_answer_to = bytearray(), b"AckMessages"
        self.client.queue("jobs").send_all(map(str, range(10)))

        async def run() -> None:
            started: list[flotilla.AsyncMessage] = []
            together = asyncio.Event()

            async def handle(message: flotilla.AsyncMessage) -> None:
                started.append(message)
                if len(started) == 10:
                    self.client.queue("jobs").received(started[3].receipt).ack()
                    consumer.stop()
                    together.set()
                await together.wait()

            def report(error: Exception, message: flotilla.AsyncMessage) -> None:
                errors.append((type(error), message is started[3]))

            client = flotilla.AsyncClient(relay.url, self.api_key, namespace=self.namespace, timeout=PATIENCE)
            async with client:
                consumer = await client.queue("jobs").consume(handle, visibility=3600, grace=3600, on_error=report)
                await consumer.wait()

        asyncio.run(asyncio.wait_for(run(), PATIENCE))
        self.assertEqual(errors, [(flotilla.LostError, True)])
        self.assertIsNone(relay.lose_answer_to)
        self.assertLess(relay.recorded.count(b"AckMessages"), 10)
        self.assertEqual(self.client.queue("jobs").info().in_flight, 0)
