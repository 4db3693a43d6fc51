"""Receiving messages, and consumers."""

import queue
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest import mock

import flotilla
from flotilla import _calls, _consumer, txn

from .rig import PATIENCE, SHORT_TTL, Case, eventually


class Queues(Case):
    def setUp(self):
        super().setUp()
        self.jobs = self.client.queue("jobs")

    def counts(self):
        info = self.jobs.info()
        return info.ready, info.in_flight, info.delayed

    def test_an_idle_consumer_makes_one_receive_call_per_message(self) -> None:
        self.jobs.configure(flotilla.QueueSettings(in_flight_max=100))  # rules out parked receives
        with (
            mock.patch.object(_calls.Caller, "write", autospec=True, side_effect=_calls.Caller.write) as writes,
            mock.patch.object(_consumer, "wait_for_messages", wraps=_consumer.wait_for_messages) as waits,
            self.jobs.consume(lambda message: None),
        ):
            eventually(lambda: waits.call_count == 1)
            for sent in range(1, 4):
                self.jobs.send("job")
                eventually(lambda sent=sent: waits.call_count > sent)
        self.assertEqual([call.args[1] for call in writes.call_args_list].count("QueueService/ReceiveMessages"), 1 + 3)

    def test_delayed_messages_are_listed_with_their_due_time(self):
        queue = self.client.queue("later")
        queue.send("now")
        queue.send("later", delay=3600)
        found = [(m.text, m.state, (m.due_at - m.sent_at).total_seconds()) for m in queue.peek_delayed()]
        self.assertEqual(found, [("later", "delayed", 3600)])

    def test_settings_round_trip(self):
        settings = flotilla.QueueSettings(
            visibility=timedelta(seconds=90),
            deliveries_max=3,
            dead_letter_queue="dead",
            retention=timedelta(days=1),
            delay=timedelta(milliseconds=1500),
            messages_max=1000,
            dedup_window=timedelta(minutes=1),
            fifo=True,
            stops=True,
            in_flight_max=5,
            deliveries_per_second=0.5,
            group_deliveries_per_second=0.25,
        )
        self.jobs.configure(settings)
        self.assertEqual(self.jobs.info().settings, settings)
        self.assertFalse(self.jobs.resume_group("eve"))

    def test_receive_waits_for_a_message(self):
        self.assertEqual(self.jobs.receive(wait=0.05), [])
        with ThreadPoolExecutor(1) as pool:
            receiving = pool.submit(self.jobs.receive, 10, wait=PATIENCE, visibility=3600)
            self.jobs.send('{"id": 7}', attributes={"kind": "mail"})
            [message] = receiving.result()
        self.assertEqual((message.json(), message.attributes), ({"id": 7}, {"kind": "mail"}))
        message.extend(3600)
        message.nack(delay=timedelta(hours=1))
        self.assertEqual(self.counts(), (0, 0, 1))

    def test_concurrency_is_bounded_and_stopping_a_consumer_lets_handlers_finish(self):
        self.jobs.send_all(map(str, range(10)))
        begun, go_on = [], threading.Event()
        self.addCleanup(go_on.set)

        def handle(message):
            begun.append(message.text)
            go_on.wait()

        with self.jobs.consume(handle, concurrency=3, visibility=3600, grace=3600) as consumer:
            eventually(lambda: len(begun) == 3)
            self.assertEqual(self.counts(), (7, 3, 0))
            consumer.stop()
            self.assertFalse(consumer.wait(0))
            go_on.set()
        self.assertEqual((len(begun), self.counts()), (3, (7, 0, 0)))

    def test_a_failed_message_is_redelivered_and_a_permanent_failure_is_dead_lettered(self):
        errors = []

        def handle(message):
            raise ValueError("later") if message.deliveries == 1 else flotilla.PermanentError("é" * 2000)

        self.jobs.send("poison")
        options = {"visibility": 3600, "backoff": lambda deliveries: 0}
        with self.jobs.consume(handle, on_error=lambda error, message: errors.append(type(error)), **options):
            [letter] = eventually(self.client.queue("jobs/dead").peek)
        self.assertEqual(errors, [ValueError, flotilla.PermanentError])
        self.assertTrue(letter.reason.startswith("PermanentError: éé"))

    def test_a_consumer_extends_the_visibility_timeout(self):
        self.jobs.send("slow")
        seen, go_on = queue.Queue(), threading.Event()

        def handle(message):
            seen.put(message)
            go_on.wait()

        with self.jobs.consume(handle, visibility=SHORT_TTL):
            try:
                message = seen.get(timeout=PATIENCE)
                self.outlive(2 * SHORT_TTL)
            finally:
                go_on.set()
        self.assertTrue(seen.empty())
        self.assertFalse(message.cancelled)

    def test_a_handler_is_notified_when_its_receipt_becomes_stale(self):
        errors = []

        def handle(message):
            self.jobs.purge()
            eventually(lambda: message.cancelled)

        self.jobs.send("gone")
        with self.jobs.consume(handle, visibility=9, on_error=lambda error, message: errors.append(error)):
            eventually(lambda: errors)
        self.assertEqual(errors[0].reason, "RECEIPT_STALE")

    def test_a_message_acknowledged_by_its_handler_is_not_acknowledged_again(self):
        errors = []

        def handle(message):
            self.client.transaction([txn.ack(message), txn.put("result", message.body)])

        self.jobs.send("job")
        with self.jobs.consume(handle, visibility=3600, on_error=lambda error, message: errors.append(error)):
            eventually(lambda: self.client.kv.get("result"))
        self.assertEqual((errors, self.counts()), ([], (0, 0, 0)))
