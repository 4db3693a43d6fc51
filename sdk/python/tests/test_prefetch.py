"""Consumers prefetch while their handlers are quick, and park a receive while they are idle."""

import asyncio
import threading
import unittest
from collections import Counter
from unittest import mock

import flotilla
from flotilla._pace import HandlerPace
from flotilla._streams import Waits

from .rig import Case, eventually

AHEAD = 5


class Consumers(Case):
    def setUp(self) -> None:
        super().setUp()
        self.jobs = self.client.queue("jobs")
        self.handled: list[tuple[str, int]] = []
        self.steps = threading.Semaphore(0)
        # Handlers always count as quick, and prefetched messages are held until a test says otherwise.
        self.enterContext(mock.patch.object(HandlerPace, "ahead", lambda pace, _: AHEAD if pace._handled else 0))
        self.enterContext(mock.patch("flotilla._consumer.HOLD_SECONDS", 3600))

    def handle(self, message: flotilla.Message) -> None:
        self.handled.append((message.text, message.deliveries))
        self.steps.acquire()

    def start(self) -> flotilla.Consumer:
        consumer = self.closing(self.jobs.consume(self.handle, concurrency=1, visibility=3600))
        self.addCleanup(self.steps.release, 1000)
        return consumer

    def reach_third_message(self) -> flotilla.Consumer:
        self.jobs.send_all(map(str, range(20)))
        consumer = self.start()
        self.steps.release(2)
        eventually(lambda: len(self.handled) == 3)
        return consumer

    def counts(self) -> tuple[int, int]:
        info = self.jobs.info()
        return info.ready, info.in_flight

    def test_stopping_returns_prefetched_messages_without_using_an_attempt(self) -> None:
        consumer = self.reach_third_message()
        eventually(lambda: self.counts() == (17 - AHEAD, 1 + AHEAD))
        consumer.stop()
        eventually(lambda: self.counts() == (17, 1))
        self.assertEqual(len(self.handled), 3)
        self.assertEqual([message.deliveries for message in self.jobs.receive(100)], [1] * 17)

    def test_messages_that_wait_too_long_are_returned_without_using_an_attempt(self) -> None:
        with mock.patch("flotilla._consumer.HOLD_SECONDS", 0.01):
            consumer = self.reach_third_message()
            eventually(lambda: not consumer._inner._pace._handled and self.counts() == (17, 1))
        self.steps.release(1000)
        eventually(lambda: self.counts() == (0, 0))
        self.assertEqual(Counter(self.handled), Counter((str(number), 1) for number in range(20)))

    def test_an_idle_consumer_gets_messages_from_its_parked_receive(self) -> None:
        parked, park = [], Waits.park

        async def recorded(*args):
            response = await park(*args)
            parked.extend((response or {}).get("messages", ()))
            return response

        self.enterContext(mock.patch.object(Waits, "park", recorded))
        self.steps.release(1000)
        self.start()
        # A send may come before the receive is parked.
        eventually(lambda: self.counts() == (0, 0) and (parked or not self.jobs.send("job")))
        self.assertEqual(set(self.handled), {("job", 1)})

    def test_timers_need_not_report_when_they_are_due(self) -> None:
        # For a delay below half a millisecond, uvloop returns a Handle instead of a TimerHandle.
        self.enterContext(mock.patch.object(asyncio.TimerHandle, "when", side_effect=AttributeError("when")))
        self.jobs.send_all(["a", "b", "c"])
        self.steps.release(1000)
        consumer = self.start()
        eventually(lambda: consumer.wait(0) or self.counts() == (0, 0))
        self.assertEqual(self.handled, [("a", 1), ("b", 1), ("c", 1)])

    def test_a_parked_receive_that_is_read_too_late_is_returned(self) -> None:
        aged, park = [], Waits.park

        async def late(*args):
            response = await park(*args)
            for message in (response or {}).get("messages", ()):
                aged.append(message["receipt"])
                message["sentAt"] = "2020-01-01T00:00:00Z"
            return response

        self.enterContext(mock.patch.object(Waits, "park", late))
        started = []
        self.closing(self.jobs.consume(lambda message: started.append((message.receipt, message.deliveries))))
        eventually(lambda: self.counts() == (0, 0) and (aged or not self.jobs.send("job")))
        self.assertEqual([(receipt, n) for receipt, n in started if receipt in aged or n > 1], [])


class Estimate(unittest.TestCase):
    def test_one_round_trip_of_work_is_prefetched_while_handlers_are_quicker_than_that(self) -> None:
        unit = 2**-10
        for round_trip, handler, messages in [(4, 1, 40), (4, 5, 0), (4, 0, 100), (1000, 32, 16), (1000, 64, 0)]:
            pace = HandlerPace()
            pace.received(round_trip * unit)
            for _ in range(16):
                self.assertEqual(pace.ahead(10), 0)
                pace.finished(handler * unit)
            self.assertEqual(pace.ahead(10), messages, (round_trip, handler))
