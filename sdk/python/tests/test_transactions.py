"""Locks, schedules and services in transactions."""

import asyncio
from unittest import mock

import flotilla
from flotilla import _calls, txn

from .rig import PATIENCE, Case, eventually
from .test_asyncio import asynchronous


class Transactions(Case):
    def test_a_lock_release_in_a_transaction_applies_only_if_its_branch_runs(self):
        with self.client.locks.acquire("reports", ttl=3600) as lock:
            self.assertFalse(self.client.transaction([txn.release(lock)], when=[txn.Key("a").exists]))
            self.assertTrue(lock.held)
            self.assertEqual(self.client.transaction([txn.put("a", "1"), txn.release(lock)]).results, [None, None])
            self.assertEqual((lock.held, lock.lost, self.client.locks.get("reports")), (False, None, None))
        eventually(lambda: not list(self.client.leases.ids()))

    def test_a_leader_resigns_in_the_same_transaction_as_its_last_write(self):
        with self.client.elections.campaign("boss", ttl=3600) as term:
            self.client.transaction([txn.put("a", "1"), txn.release(term)])
            self.assertEqual((term.held, term.lost, self.client.elections.leader("boss")), (False, None, None))

    def test_releasing_a_lock_does_not_revoke_a_lease_that_the_caller_supplied(self):
        with self.client.leases.hold(3600) as lease:
            self.client.transaction([txn.release(self.client.locks.acquire("reports", lease=lease))])
            self.assertIsNotNone(self.client.leases.get(lease.id))

    def test_nothing_is_applied_if_the_lock_was_lost(self):
        lock = self.client.locks.acquire("reports", ttl=3600)
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            self.client.namespace("default").transaction([txn.release(lock)])
        self.connect().transaction([txn.release(lock.fence)])
        with self.refused(flotilla.LostError, "FENCING_TOKEN_STALE"):
            self.client.transaction([txn.put("a", ""), txn.put_schedule("s", "q", every=3600), txn.release(lock)])
        self.assertEqual((self.client.kv.get("a"), self.client.schedules.get("s")), (None, None))
        self.assertTrue(lock.wait_lost(PATIENCE))
        self.assertIsInstance(lock.lost, flotilla.LostError)

    @asynchronous
    async def test_a_released_lock_is_not_reported_as_lost_if_the_response_arrives_late(self, client):
        call, wait_for, noticed = _calls.Caller.call, _calls.Caller.wait_for, asyncio.Event()

        async def noticing(*args, **options):
            try:
                return await wait_for(*args, **options)
            except flotilla.LostError:
                noticed.set()
                raise

        async def delayed(caller, rpc, request, **options):
            response = await call(caller, rpc, request, **options)
            if rpc == "KVService/Txn":
                await noticed.wait()
                await client.kv.get("a")  # gives the lock's background task time to handle the error
            return response

        with mock.patch.multiple(_calls.Caller, call=delayed, wait_for=noticing):
            async with client.locks.acquire("reports", ttl=3600) as lock:
                self.line.lose_answer_to = b"releaseLock"
                await client.transaction([txn.release(lock)])
        self.assertEqual((lock.held, lock.lost), (False, None))

    def test_a_transaction_puts_and_deletes_schedules(self):
        [due] = self.client.transaction([txn.put_schedule("daily", "mails", "hi", cron="0 3 1 1 *")]).results
        schedule = self.client.schedules.get("daily")
        self.assertEqual((schedule.queue, schedule.body, schedule.next[0]), ("mails", b"hi", due))
        with self.refused(flotilla.InvalidError, "INVALID_FIELD"):
            self.client.transaction([txn.delete_schedule("daily"), txn.put_schedule("bad", "mails", cron="never")])
        deleted = self.client.transaction([txn.delete_schedule("daily"), txn.delete_schedule("missing")])
        self.assertEqual(deleted.results, [True, False])

    def test_a_transaction_registers_and_deregisters_instances(self):
        registry = self.client.registry
        with self.client.leases.hold(3600) as lease:
            self.client.transaction([txn.register("orders", "10.0.0.7", 80, id="old", lease=lease)])
            new = txn.register("orders", "10.0.0.8", 80, id="new", lease=lease.id, zone="eu", health="warning")
            swap = self.client.transaction([new, txn.deregister("orders", "old"), txn.deregister("orders", "none")])
            self.assertEqual(swap.results, [None, True, False])
            [instance] = registry.resolve("orders")
            self.assertEqual((instance.address, instance.zone, instance.health), ("10.0.0.8", "eu", "warning"))
        self.assertEqual(registry.resolve("orders"), [])
        with self.refused(flotilla.LostError, "LEASE_NOT_FOUND"):
            self.client.transaction([txn.put("a", ""), new])
        self.assertIsNone(self.client.kv.get("a"))
