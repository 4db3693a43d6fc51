"""Consumers merge their acknowledgements."""

import asyncio
import unittest

import flotilla
from flotilla._pace import HandlerPace

from .rig import PATIENCE, Case


class Waiting(unittest.TestCase):
    def test_a_request_waits_only_for_handlers_that_are_quicker_than_a_round_trip(self) -> None:
        for round_trip, handler, seconds in [(0.004, 0.001, 0.004), (0.004, 0.005, 0), (0.5, 0.1, 0.01)]:
            pace = HandlerPace()
            pace.received(round_trip)
            self.assertEqual(pace.gather_seconds, 0)
            pace.finished(handler)
            self.assertEqual(pace.gather_seconds, seconds, (round_trip, handler))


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
