"""Leases, locks and elections."""

import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import flotilla

from .rig import PATIENCE, SHORT_TTL, Case, eventually


class Locks(Case):
    def test_a_lock_gives_threads_mutual_exclusion(self):
        tokens = []

        def increment(_):
            with self.client.locks.acquire("counter", ttl=PATIENCE) as lock:
                tokens.append(lock.token)
                entry = self.client.kv.get("n")
                self.client.kv.put("n", str(int(entry.text if entry else 0) + 1), fence=lock.fence)

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(increment, range(24)))
        self.assertEqual(self.client.kv.get("n").text, "24")
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertEqual(list(self.client.leases.ids()), [])

    def test_a_lock_holder_reports_its_host_and_pid_unless_the_hide_process_option_is_set(self):
        with self.client.elections.campaign("led"), self.connect(hide_process=True).locks.acquire("hidden"):
            named, hidden = (self.client.locks.get(name).holders[0] for name in ("led", "hidden"))
        self.assertEqual((named.host, named.pid), (socket.gethostname(), os.getpid()))
        self.assertTrue(named.process)
        self.assertEqual((hidden.host, hidden.pid, hidden.process), ("", 0, ""))
        self.assertRegex(hidden.credential, "^key:")

    def test_renewals_keep_a_lock_held_beyond_its_ttl(self):
        with self.client.locks.acquire("reports", ttl=SHORT_TTL) as lock:
            self.outlive(2 * SHORT_TTL)
            holders = [holder.token for info in self.client.locks.scan() for holder in info.holders]
            self.assertEqual(holders, [lock.token])
            self.assertTrue(lock.held)

    def test_a_disconnected_holder_detects_lock_loss_before_another_client_gets_the_lock(self):
        relay = self.relay()
        with self.refused(flotilla.LostError, "LEASE_NOT_FOUND"):
            with self.connect(relay.url).locks.acquire("reports", ttl=SHORT_TTL) as lock:
                relay.silent = True
                with self.client.locks.acquire("reports", wait=PATIENCE, ttl=PATIENCE):
                    self.assertFalse(lock.held)
                    self.assertTrue(lock.wait_lost(PATIENCE))
                    with self.refused(flotilla.LostError, "FENCING_TOKEN_STALE"):
                        self.client.kv.put("a", "", fence=lock.fence)

    def test_a_waiter_that_times_out_leaves_the_wait_queue(self):
        lease = self.client.leases.hold(PATIENCE)
        with self.client.locks.acquire("reports", ttl=PATIENCE):
            for options in ({}, {"lease": lease}):
                with self.refused(flotilla.LockHeldError, "LOCK_HELD"):
                    self.client.locks.acquire("reports", wait=0.05, **options)
                eventually(lambda: self.client.locks.get("reports").waiter_count == 0)

    def test_a_waiter_whose_lease_expires_rejoins_the_wait_queue(self):
        with ThreadPoolExecutor(1) as pool, self.client.locks.acquire("reports", ttl=PATIENCE):
            waiting = pool.submit(self.client.locks.acquire, "reports", wait=PATIENCE)
            [waiter] = eventually(lambda: self.client.locks.get("reports").waiters)
            self.client.leases.revoke(waiter.lease)
            eventually(lambda: self.client.locks.get("reports").waiters)
        self.assertGreater(waiting.result().token, waiter.token)

    def test_a_with_block_raises_on_a_lost_lock_without_masking_other_exceptions(self):
        with self.assertRaises(flotilla.LostError), self.client.locks.acquire("reports"):
            self.client.locks.force_release("reports")
        with self.assertRaises(ZeroDivisionError), self.client.locks.acquire("reports"):
            self.client.locks.force_release("reports")
            raise ZeroDivisionError

    def test_a_lock_is_released_when_its_lease_ends_or_the_client_closes(self):
        with self.client.leases.hold(PATIENCE) as lease:
            lock = self.client.locks.acquire("a", lease=lease)
        self.assertRaises(flotilla.LostError, lock.check)
        self.assertIsNone(self.client.leases.get(lease.id))
        lock = self.client.locks.acquire("b", ttl=PATIENCE)
        self.client.close()
        self.assertEqual(lock.lost.reason, "CLOSED")
        lock.release()

    def test_observers_see_the_current_leader(self):
        with self.client.elections.watch("scheduler") as leaders:
            self.assertIsNone(next(leaders))
            with self.client.elections.campaign("scheduler", "host-7", ttl=PATIENCE) as leadership:
                leader = leaders.poll(PATIENCE)
                self.assertEqual((leader.text, leader.token), ("host-7", leadership.token))
            self.assertIsNone(next(leaders))


class Registrations(Case):
    def test_an_instance_is_replaced_when_another_process_registers_its_id(self):
        registry = self.client.registry
        former = registry.register("orders", "localhost", 1, id="one", ttl=PATIENCE)
        with registry.register("orders", "localhost", 2, id="one", metadata={"a": "b"}, ttl=PATIENCE) as latter:
            self.assertTrue(former.wait_lost(PATIENCE))
            self.assertEqual(former.lost.reason, "NAME_TAKEN")
            former.release()
            self.assertEqual(registry.resolve("orders", metadata={"a": "b"}), [latter.instance])


class WorkGroups(Case):
    def test_a_partition_is_reassigned_only_after_its_handler_has_returned(self):
        guard, owners, doubled = threading.Lock(), {}, []

        def worker(name):
            def work(partition):
                with guard:
                    doubled.extend([partition.number] * (partition.number in owners))
                    owners[partition.number] = name
                partition.wait_cancelled()
                self.client.kv.put(f"done/{partition.number}", name, fence=partition.fence)
                with guard:
                    del owners[partition.number]

            return self.client.work_groups.join("indexers", work, partitions=4, name=name, ttl=PATIENCE)

        with worker("a"):
            eventually(lambda: sorted(owners.copy().values()) == ["a"] * 4)
            with worker("b"):
                eventually(lambda: sorted(owners.copy().values()) == ["a", "a", "b", "b"])
            eventually(lambda: sorted(owners.copy().values()) == ["a"] * 4)
        self.assertEqual((owners, doubled), ({}, []))

    def test_a_worker_that_reports_no_progress_stops_and_rejoins(self):
        tokens = []

        def work(partition):
            tokens.append(partition.fence.token)
            if len(tokens) > 1:
                raise flotilla.PermanentError("enough")
            partition.wait_cancelled()

        self.client.work_groups.configure("indexers", 1, progress_within=1)
        with self.assertLogs("flotilla"), self.assertRaisesRegex(flotilla.PermanentError, "enough"):
            self.client.work_groups.join("indexers", work).wait(PATIENCE)
        self.assertLess(tokens[0], tokens[1])
