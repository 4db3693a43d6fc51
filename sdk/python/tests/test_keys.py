"""Keys, transactions and input validation."""

import math
import pickle
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import flotilla
from flotilla import txn

from .rig import PATIENCE, Case, eventually, node


class Keys(Case):
    def test_arbitrary_bytes_round_trip(self):
        everything = bytes(range(256))
        self.client.kv.put(everything, everything * 4096)
        [entry] = self.client.kv.range()
        self.assertEqual(entry.value, everything * 4096)
        self.assertEqual(self.client.kv.get(entry.key), entry)

    def test_a_range_reads_all_pages_at_one_revision(self):
        keys = [f"k{number:04}" for number in range(1100)]
        for at in range(0, len(keys), 100):
            revision = self.client.transaction(txn.put(key, "") for key in keys[at:at + 100]).revision
        snapshot = self.client.kv.snapshot("k")
        self.assertEqual(([entry.key for entry in snapshot.entries], snapshot.revision), (keys, revision))
        self.assertEqual([entry.key for entry in self.client.kv.range(descending=True, limit=1050)], keys[:49:-1])
        entries = self.client.kv.range("k", keys_only=True)
        first = next(entries)
        self.assertEqual(self.client.kv.delete_range(""), len(keys))
        self.assertEqual([entry.key for entry in (first, *entries)], keys)

    def test_a_transaction_has_a_result_for_each_operation(self):
        revision = self.client.kv.put("a", "1")
        self.client.kv.put("old/1", "")
        lease = self.client.leases.hold(PATIENCE)
        key = txn.Key("a")
        result = self.client.transaction(
            when=[key.revision == revision, key.create_revision < 99, key.value != "2", key.lease == 0, key.exists],
            then=[
                txn.get_range("a"),
                txn.put("b", "2", lease=lease),
                txn.add("n", 5),
                txn.delete("none"),
                txn.delete_range("old/"),
                txn.publish("limits", "{}"),
                txn.send("jobs", flotilla.NewMessage("job", priority=3)),
            ],
        )
        self.assertEqual(result.results[:-1], [[self.client.kv.get("a")], None, 5, False, 1, 1])
        self.assertEqual(self.client.queue("jobs").message(result.results[-1].id).priority, 3)
        self.assertEqual(self.client.kv.get("b").lease, lease.id)
        self.assertEqual(self.client.transaction([txn.get("none")]).results, [None])

    def test_a_write_repeated_with_the_same_request_id_is_applied_once(self):
        self.assertEqual([self.client.kv.add("n", request_id="once").value for _ in range(2)], [1, 1])
        with self.refused(flotilla.InvalidError, "REQUEST_ID_REUSED"):
            self.client.kv.add("other", request_id="once")

    def test_threads_share_a_client(self):
        with ThreadPoolExecutor(16) as pool:
            sums = list(pool.map(lambda _: self.client.kv.add("n").value, range(400)))
        self.assertEqual(sorted(sums), list(range(1, 401)))

    def test_an_error_includes_the_details_from_the_server_and_can_be_pickled(self):
        for _ in range(3):
            revision = self.client.kv.put("a", "")
        self.client.kv.compact(revision)
        with self.refused(flotilla.CompactedError, "REVISION_COMPACTED") as caught:
            self.client.kv.get("a", revision=2)
        copy = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((copy.reason, copy.compact_revision), ("REVISION_COMPACTED", revision))

    def test_a_watch_delivers_changes_made_after_it_started(self):
        self.client.kv.put("a", "0")
        with self.client.kv.watch("a", previous=True) as changes:
            self.assertIsNone(changes.poll(0))
            self.client.kv.put("ab", "another key")
            self.client.kv.delete("a")
            change = changes.poll(PATIENCE)
            self.assertEqual((change.key, change.entry, change.previous.text), ("a", None, "0"))
        self.assertEqual(list(changes), [])

    def test_a_watch_delivers_all_changes_of_a_large_revision(self):
        changes = self.client.kv.watch(prefix="")
        self.client.transaction(txn.put(f"k{number}", bytes(300_000)) for number in range(8))
        self.assertEqual([changes.poll(PATIENCE).key for _ in range(8)], [f"k{number}" for number in range(8)])

    def test_a_garbage_collected_watch_stops_counting_toward_the_watch_limit(self):
        client = self.connect(watches_max=1)
        changes = client.kv.watch("a")
        with self.refused(flotilla.QuotaError, "TOO_MANY_WATCHES"):
            client.kv.watch("b")
        del changes

        def watches():
            try:
                return client.kv.watch("b")
            except flotilla.QuotaError:
                return None

        eventually(watches)

    def test_a_schedule_round_trips(self):
        schedules = self.client.schedules
        moment = datetime.now(timezone(timedelta(hours=2))).replace(microsecond=0) + timedelta(days=30)
        self.assertEqual(schedules.put("once", "jobs", at=moment), moment)
        schedules.put("nightly", "jobs", "all", cron="30 2 * * *", zone="Europe/Berlin", overlap="allow", catch_up=3,
                      jitter=5, ends_at=moment, attributes={"a": "b"})
        found = schedules.get("nightly")
        self.assertEqual((found.cron, found.zone, found.body), ("30 2 * * *", "Europe/Berlin", b"all"))
        self.assertEqual(len(found.next), 5)
        self.assertIsNone(schedules.get("none"))


class BadInput(Case):
    def test_invalid_values_are_rejected(self):
        client, queue = self.client, self.client.queue("jobs")
        lease = client.leases.hold(PATIENCE)
        calls = {
            "key": lambda: client.kv.put("", "x"),
            "value": lambda: client.kv.put("a", bytes(2 << 20)),
            "surrogates": lambda: client.kv.get("\ud800"),
            "revision": lambda: client.kv.get("a", revision=-1),
            "delta": lambda: client.kv.add("a", 1 << 70),
            "ttl: must": lambda: client.kv.put("a", "", ttl=0),
            "ttl: is too long": lambda: client.kv.put("a", "", ttl=1e15),
            "ttl: cannot": lambda: client.kv.put("a", "", ttl=5, lease=lease),
            "prefix: is missing": lambda: client.kv.delete_range(),
            "key: cannot": lambda: client.kv.watch("a", prefix="a"),
            "[Rr]evision": lambda: client.kv.watch("a", from_revision=-1),
            "limit": lambda: list(client.kv.range(limit=-1)),
            "wait": lambda: client.locks.acquire("a", wait=math.nan),
            "notice": lambda: client.locks.acquire("a", ttl=10, notice=6),
            "name": lambda: client.locks.acquire(""),
            "another namespace": lambda: client.namespace("default").locks.acquire("a", lease=lease),
            "time zone": lambda: queue.send("x", at=datetime.now()),
            "priority": lambda: queue.send("x", priority=10),
            "unique_until": lambda: queue.send("x", unique_key="k", unique_until="never"),
            "concurrency": lambda: queue.consume(print, concurrency=0),
            "visibility": lambda: queue.consume(print, visibility=timedelta(days=1)),
            "queue": lambda: client.queue("").consume(print).wait(PATIENCE),
            "health": lambda: client.registry.register("orders", "localhost", health="fine"),
            "service": lambda: client.registry.register("No Name", "localhost"),
            "exactly one": lambda: client.schedules.put("a", "jobs"),
            "names": lambda: client.configs.watch("", dict),
            "timeout": lambda: client.with_timeout(0),
        }
        with self.assertLogs("flotilla"):
            for words, call in calls.items():
                with self.subTest(words), self.assertRaisesRegex(flotilla.InvalidError, words):
                    call()
        eventually(lambda: list(client.leases.ids()) == [lease.id], "no lease is left behind")

    def test_wrong_types_are_rejected(self):
        async def coroutine_function(message):
            pass

        client = self.client
        calls = {
            "value must be str or bytes, not int": lambda: client.kv.put("a", 1),
            "key must be str or bytes, not NoneType": lambda: client.kv.get(None),
            "ttl must be seconds or a timedelta": lambda: client.leases.hold("15s"),
            "of type object": lambda: client.kv.put("a", "", fence=object()),
            "use send for a single message": lambda: client.queue("jobs").send_all("abc"),
            "must be callable": lambda: client.queue("jobs").consume(None),
            "use flotilla.AsyncClient": lambda: client.queue("jobs").consume(coroutine_function),
            "txn.Condition, not bool": lambda: client.transaction(when=[True]),
            "no truth value": lambda: txn.Key("a").exists and txn.Key("b").exists,
        }
        for words, call in calls.items():
            with self.subTest(words), self.assertRaisesRegex(TypeError, words):
                call()

    def test_invalid_settings_are_rejected_without_revealing_secrets(self):
        for url in ["", [], "localhost:7700", "ftp://a", "http://", "http://a:b", "http://u:secret@a", "http://a/?b"]:
            with self.subTest(url), self.assertRaisesRegex(ValueError, "^url: ") as caught:
                flotilla.Client(url, "key")
            self.assertNotIn("secret", str(caught.exception))
        for key in ["", "secret\r\nx: y", "sécret"]:
            with self.subTest(key), self.assertRaisesRegex(ValueError, "^api_key: must be an API key or a token"):
                flotilla.Client(node().url, key)
        self.assertNotIn(self.api_key, repr(self.client))

    def test_permanent_errors_fail_calls_watches_locks_and_consumers(self):
        stranger, lost = self.connect(api_key="flk_wrong"), self.client.namespace("missing")
        for client, kind, reason in [
            (stranger, flotilla.AccessError, "UNAUTHENTICATED"),
            (lost, flotilla.NotFoundError, "NAMESPACE_NOT_FOUND"),
        ]:
            with self.refused(kind, reason):
                client.kv.get("a")
            with self.refused(kind, reason):
                client.kv.watch("a")
            with self.refused(kind, reason):
                client.locks.acquire("a")
            with self.assertLogs("flotilla"), self.refused(kind, reason):
                client.queue("a").consume(print).wait(PATIENCE)

    def test_one_rejected_message_does_not_fail_the_batch(self):
        sent = self.client.queue("jobs").send_all(["good", bytes(300_000)])
        self.assertEqual([result.error and result.error.reason for result in sent], [None, "TOO_LARGE"])
