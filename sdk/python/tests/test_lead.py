"""Regaining lost leadership, and resuming leases."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import flotilla

from .rig import PATIENCE, Case, eventually
from .test_asyncio import asynchronous, soon


class Lead(Case):
    def test_the_lead_method_resigns_and_propagates_the_outcome_of_its_callback(self):
        elections = self.client.elections

        def work(leadership):
            self.client.kv.put("a", "", fence=leadership.fence)
            return elections.leader("boss").text, threading.current_thread()

        self.assertEqual(elections.lead("boss", work, "host-7", ttl=3600), ("host-7", threading.current_thread()))
        for error in (KeyError(), KeyboardInterrupt(), flotilla.LostError("another lock")):

            def fail(_):
                raise error

            with self.assertRaises(type(error)):
                elections.lead("boss", fail, ttl=3600)
        eventually(lambda: elections.leader("boss") is None and not list(self.client.leases.ids()))
        with self.assertRaises(TypeError):
            elections.lead("boss", asyncio.sleep)

    def test_the_lead_method_campaigns_again_after_each_kind_of_leadership_loss(self):
        line, tokens = self.relay(), []

        def work(leadership):
            tokens.append(leadership.token)
            if len(tokens) == 4:
                return "finished"
            self.client.leases.revoke(self.client.locks.get("boss").holders[0].lease)
            if len(tokens) == 1:
                self.client.kv.put("a", "", fence=leadership.fence)  # usually fails before the client detects the loss
            line.cut()
            self.assertTrue(leadership.wait_lost(PATIENCE))
            if len(tokens) == 2:
                raise KeyError
            return "interrupted"

        with self.assertLogs("flotilla", "WARNING"):
            self.assertEqual(self.connect(line.url).elections.lead("boss", work, ttl=3600), "finished")
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertIsNone(self.client.kv.get("a"))

    def test_the_lead_method_raises_when_its_lease_ends_or_the_client_closes(self):
        lease = self.client.leases.hold(3600)
        with self.refused(flotilla.LostError, "LEASE_NOT_FOUND"):
            self.client.elections.lead("boss", lambda _: lease.release(), lease=lease)
        with self.refused(flotilla.ClosedError, "CLOSED"):
            self.client.elections.lead("boss", lambda _: self.client.close())

    @asynchronous
    async def test_losing_leadership_cancels_the_async_callback(self, client):
        terms = []

        async def work(leadership):
            terms.append(leadership)
            if len(terms) == 1:
                await client.locks.force_release("boss")
                await asyncio.Future()
            await leadership.release()  # resigning early must not start another campaign
            return len(terms)

        self.assertEqual(await client.elections.lead("boss", work, ttl=3600), 2)
        self.assertIsInstance(terms[0].lost, flotilla.LostError)

    @asynchronous
    async def test_a_cancelled_leader_resigns_only_after_its_callback_has_ended(self, client):
        leaders = []

        async def work(_):
            try:
                leaders.append(None)
                await asyncio.Future()
            finally:
                leaders.append(await client.elections.leader("boss"))

        leading = asyncio.create_task(client.elections.lead("boss", work, "first", ttl=3600))
        await soon(lambda: leaders)
        leading.cancel()
        async with client.elections.campaign("boss", "second"):
            self.assertEqual(leaders[1].text, "first")
        with self.assertRaises(asyncio.CancelledError):
            await leading


@mock.patch("flotilla._lock.LEAVE_SECONDS", PATIENCE)
class Stop(Case):
    def standby(self, client, **options):
        """Run a candidate in a thread, and return its future once it is waiting."""
        pool = ThreadPoolExecutor()
        leading = pool.submit(client.elections.lead, "boss", self.fail, **options)
        pool.shutdown(wait=False)
        eventually(lambda: leading.done() or self.client.locks.get("boss").waiter_count)
        return leading

    def test_a_stopped_candidate_leaves_the_election(self):
        self.client.elections.campaign("boss", ttl=3600)
        for how in ("close", "close with a lease", "stop"):
            with self.subTest(how):
                client, stop = self.connect(), threading.Event()
                options = {"lease": client.leases.hold(3600)} if "lease" in how else {"ttl": 3600}
                if how == "stop":
                    leading = self.standby(client, stop=stop, **options)
                    stop.set()
                else:
                    leading = self.standby(client, **options)
                    client.close()
                self.assertIsInstance(leading.exception(PATIENCE), flotilla.ClosedError)
                self.assertEqual(self.client.locks.get("boss").waiter_count, 0)

    def test_a_candidate_leaves_the_election_before_keyboard_interrupt_propagates(self):
        self.client.elections.campaign("boss", ttl=3600)
        client, latch = self.connect(), flotilla._host.latch()
        patch = mock.patch("flotilla._host.latch", return_value=latch)

        def interrupt(_):
            patch.stop()
            del latch.wait
            eventually(lambda: self.client.locks.get("boss").waiter_count)
            raise KeyboardInterrupt

        latch.wait = interrupt
        with mock.patch("flotilla._bridge.LEAVE_SECONDS", PATIENCE), self.assertRaises(KeyboardInterrupt):
            patch.start()
            client.elections.lead("boss", self.fail, ttl=3600)
        self.assertEqual(self.client.locks.get("boss").waiter_count, 0)

    def test_a_stopped_leader_resigns_after_its_callback_has_returned(self):
        elections, stop = self.client.elections, threading.Event()

        def work(leadership):
            self.assertFalse(leadership.wait_lost(0))
            stop.set()
            self.assertTrue(leadership.wait_lost(PATIENCE))
            self.assertRaises(flotilla.ClosedError, leadership.check)
            return elections.leader("boss").text

        self.assertEqual(elections.lead("boss", work, "first", ttl=3600, stop=stop), "first")
        self.assertRaises(flotilla.ClosedError, elections.lead, "boss", self.fail, stop=stop)
        self.assertIsNone(elections.leader("boss"))

    @asynchronous
    async def test_setting_the_stop_event_cancels_the_async_callback(self, client):
        stop = asyncio.Event()

        async def work(_):
            stop.set()
            await asyncio.Future()

        with self.refused(flotilla.ClosedError, "CLOSED"):
            await client.elections.lead("boss", work, ttl=3600, stop=stop)
        self.assertIsNone(await client.elections.leader("boss"))


class Resume(Case):
    def test_another_client_takes_over_a_detached_lease(self):
        with self.client.leases.hold(3600) as first:
            self.client.kv.put("worker", "7", lease=first)
            first.detach()
        self.assertEqual((first.held, first.lost), (False, None))
        line = self.relay()
        line.lose_answer_to = b"KeepAlive"
        with self.connect(line.url).leases.resume(first.id) as second:
            self.assertEqual((second.id, second.ttl, second.held), (first.id, first.ttl, True))
            self.assertEqual(self.client.kv.get("worker").lease, first.id)
        self.assertIsNone(self.client.kv.get("worker"))
        with self.refused(flotilla.LostError, "LEASE_NOT_FOUND"):
            self.client.leases.resume(first.id)

    @asynchronous
    async def test_a_resumed_lease_is_renewed_until_it_is_lost(self, client):
        first = await client.leases.hold(3600)
        await first.detach()
        self.assertTrue(first._renewal.cancelled())
        lease = await client.leases.resume(first.id)
        self.assertLessEqual(lease._renewal.when() - time.monotonic(), 1200)
        await client.leases.revoke(lease.id)
        lease._due()  # renew the lease now instead of waiting for the timer
        self.assertTrue(await lease.wait_lost(PATIENCE))
        self.assertEqual(lease.lost.reason, "LEASE_NOT_FOUND")
