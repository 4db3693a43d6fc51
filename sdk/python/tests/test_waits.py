"""Waits and watches share connections, and never keep renewals from getting through."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import flotilla
from flotilla._duplex import Unsupported

from .rig import PATIENCE, SHORT_TTL, Case, eventually

WAITS = 5000


class Waits(Case):
    def setUp(self):
        super().setUp()
        self.queue = self.client.queue("jobs")
        self.queue.configure(flotilla.QueueSettings(job_retention=3600))

    def limited_client(self):
        limits = flotilla.ApiKeyLimits(connections_max=5)
        return self.connect(api_key=self.client.tenant.create_api_key(limits=limits).secret)

    # A stream that starts slowly makes the client open more connections, to look for a proxy that buffers requests.
    @mock.patch.multiple("flotilla._streams", _DOUBT_SECONDS=PATIENCE, _START_SECONDS=PATIENCE)
    def test_thousands_of_waits_and_watches_use_at_most_four_connections(self):
        relay = self.relay()
        relay.recorded = bytearray()
        sent = [one for _ in range(WAITS // 1000) for one in self.queue.send_all(["x"] * 1000)]

        async def run():
            async with flotilla.AsyncClient(relay.url, self.api_key, namespace="test", timeout=PATIENCE) as client:
                queue = client.queue("jobs")
                waits = asyncio.gather(*(queue.wait_job(one) for one in sent), return_exceptions=True)
                watches = await asyncio.gather(*(client.kv.watch("key") for _ in range(300)))
                await asyncio.to_thread(eventually, lambda: relay.count(b"GetJob") >= WAITS)
                await client.kv.put("key", "value")
                for watch in watches:
                    self.assertEqual((await anext(watch)).entry.value, b"value")
                self.assertFalse(waits.done())
                await queue.purge()
                self.assertEqual({error.reason for error in await waits}, {"JOB_CANCELED"})

        asyncio.run(asyncio.wait_for(run(), 2 * PATIENCE))
        self.assertLessEqual(relay.connections, 4)
        self.assertEqual(relay.count(b"GetJob"), WAITS, "a wait was repeated")

    def test_a_key_with_five_connections_keeps_its_lock_and_finishes_its_jobs(self):
        client, count = self.limited_client(), 20
        queue, sent, together = client.queue("jobs"), self.queue.send_all(["x"] * count), threading.Barrier(count)

        def handle(message):
            together.wait(PATIENCE)
            for step in range(5):
                message.report_progress(str(step))
                queue.job(message.id)
                client.kv.get("key")

        with client.locks.acquire("lock", ttl=SHORT_TTL), client.kv.watch("key"), ThreadPoolExecutor(count) as threads:
            jobs = threads.map(lambda one: queue.wait_job(one, timeout=PATIENCE), sent)
            self.outlive(SHORT_TTL)
            with queue.consume(handle, concurrency=count):
                self.assertEqual({job.attempts for job in jobs}, {1})

    def test_waits_and_watches_work_without_shared_streams(self):
        sent = self.queue.send_all(["x"] * 40)
        with mock.patch("flotilla._duplex._check_response", side_effect=Unsupported), ThreadPoolExecutor(40) as threads:
            client = self.limited_client()
            with client.locks.acquire("lock", ttl=SHORT_TTL), client.kv.watch("key") as changes:
                jobs = threads.map(lambda one: client.queue("jobs").wait_job(one, timeout=PATIENCE), sent)
                self.outlive(SHORT_TTL)
                client.kv.put("key", "value")
                self.assertEqual(changes.poll(PATIENCE).entry.value, b"value")
                with self.queue.consume(lambda _: None):
                    self.assertEqual({job.state for job in jobs}, {"done"})

    def test_a_malformed_wait_does_not_fail_the_others(self):
        sent = self.queue.send("x")
        with ThreadPoolExecutor() as threads:
            job = threads.submit(self.queue.wait_job, sent, timeout=PATIENCE)
            with self.assertRaises(flotilla.InvalidError):
                self.queue.wait_job(1 << 70)
            self.queue.receive()[0].ack()
            self.assertEqual(job.result().state, "done")

    def test_an_unread_watch_delays_no_other_watch_and_misses_no_change(self):
        relay = self.relay()
        relay.recorded = bytearray()
        client = self.connect(relay.url)
        with client.kv.watch("key") as unread, client.kv.watch("key") as read:
            revisions = []
            for _ in range(12):
                revisions.append(self.client.kv.put("key", bytes(200_000)))
                self.assertEqual(read.poll(PATIENCE).revision, revisions[-1])
            eventually(lambda: b'"cancel"' in relay.recorded, "the buffer is bounded")
            self.assertEqual([unread.poll(PATIENCE).revision for _ in revisions], revisions)
