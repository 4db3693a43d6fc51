"""Live views of keys."""

import asyncio
import queue
import threading
from unittest import mock

import flotilla
from flotilla import Permission, txn

from .rig import PATIENCE, Case
from .test_asyncio import asynchronous


def texts(live):
    return {entry.key: entry.text for entry in live.entries()}


class Live(Case):
    def test_a_live_view_applies_changes_one_transaction_at_a_time(self):
        kv, seen = self.client.kv, queue.Queue()
        self.client.transaction([txn.put(key, "1") for key in ("f/b", b"f/\xff", "f/\U0001f600", "f/a", "other")])
        with mock.patch("flotilla._kv._PAGE_KEYS", 3):
            live = kv.live("f/", on_change=lambda view: seen.put(texts(view)))
        with live:
            self.assertEqual(list(seen.get_nowait()), ["f/a", "f/b", "f/\U0001f600", "f/\udcff"])
            self.assertEqual((live.get(b"f/\xff"), live.get("other")), (kv.get(b"f/\xff"), None))
            changed = self.client.transaction([txn.delete_range("f/", start="f/b"), txn.put("f/a", "2")])
            self.assertEqual(seen.get(timeout=PATIENCE), {"f/a": "2"})
            self.assertEqual(live.revision, changed.revision)
            self.assertFalse(live.wait_revision(changed.revision + 1, 0))
        self.assertFalse(live.wait_revision(kv.put("f/a", "3")))
        self.assertEqual((texts(live), live.error), ({"f/a": "2"}, None))

    def test_a_live_view_catches_up_after_a_reconnect_and_reloads_after_compaction(self):
        kv, line, paused, proceed = self.client.kv, self.relay(), threading.Event(), threading.Event()
        self.addCleanup(proceed.set)
        kv.put("f/gone", "1")
        live = self.closing(self.connect(line.url).kv.live("f/"))
        line.cut()
        self.assertTrue(live.wait_revision(kv.put("f/a", "1"), PATIENCE))

        class Unreachable:
            @property
            def port(_):
                paused.set()
                proceed.wait(PATIENCE)
                return self.node.port

        line._target = Unreachable()
        line.cut()
        self.assertTrue(paused.wait(PATIENCE))
        kv.delete("f/gone")
        kv.put("f/a", "2")
        kv.compact(revision := kv.put("f/b", "3"))
        self.assertEqual(texts(live), {"f/a": "1", "f/gone": "1"})
        with mock.patch.object(live._inner, "_read", wraps=live._inner._read) as read:
            proceed.set()
            self.assertTrue(live.wait_revision(revision, PATIENCE))
        self.assertEqual((texts(live), read.called), ({"f/a": "2", "f/b": "3"}, True))
        self.assertTrue(live.wait_revision(kv.put("f/c", "4"), PATIENCE))

    def test_a_live_view_stops_when_its_keys_exceed_the_size_limit(self):
        kv = self.client.kv
        live = self.closing(kv.live("f/", bytes_max=200))
        for key in ("f/a", "f/b"):  # replaced and deleted values do not count toward bytes_max
            kv.delete("f/a")
            kv.put(key, "x" * 100)
            self.assertTrue(live.wait_revision(kv.put(key, "y" * 100), PATIENCE))
        with self.assertLogs("flotilla"):
            with self.refused(flotilla.InvalidError, "TOO_LARGE"):
                live.wait_revision(kv.put("f/c", "x" * 100) + 1, PATIENCE)
            with self.refused(flotilla.InvalidError, "TOO_LARGE"):
                kv.live("f/", bytes_max=200)
        self.assertEqual(live.error.reason, "TOO_LARGE")

    def test_each_page_that_a_live_view_loads_has_its_own_timeout(self):
        self.client.transaction([txn.put(f"f/{n}", "") for n in range(3)])
        pages, hour = flotilla.AsyncKV._pages, 3600

        def skip(seconds):
            loop = asyncio.get_running_loop()
            loop.time = lambda before=loop.time: before() + seconds

        async def slow_pages(*args):
            async for page in pages(*args):
                skip(0.6 * hour)
                yield page

        async def load():
            async with flotilla.AsyncClient(self.node.url, self.api_key, timeout=hour) as client:
                async with client.namespace(self.namespace).kv.live("f/") as live:
                    return len(live.entries())

        with mock.patch("flotilla._kv._PAGE_KEYS", 1), mock.patch.object(flotilla.AsyncKV, "_pages", slow_pages):
            self.assertEqual(asyncio.run(load()), 3)

    @asynchronous
    async def test_the_revision_of_a_live_view_advances_when_only_other_keys_change(self, client):
        async def silent(_, feed, **options):
            await feed.extend([])
            await asyncio.Future()

        await client.transaction([txn.put(f"f/{n}", "") for n in range(3)])
        for change in (txn.put("f/1", "new"), txn.delete("f/1")):
            with mock.patch("flotilla._live.Watch.run", silent):
                live = await client.kv.live("f/")
            async with live:
                await client.kv.put("other", "")
                nothing = await client.transaction([txn.delete("f/missing")])
                self.assertTrue(await live.wait_revision(nothing.revision, PATIENCE))
                await client.transaction([change])
                await live._skip_unchanged()
                self.assertEqual(live.revision, nothing.revision)

    def test_a_live_view_fails_immediately_if_it_cannot_start(self):
        key = self.client.tenant.create_api_key(permissions=[Permission(["read"])])
        with self.assertLogs("flotilla"), self.refused(flotilla.AccessError, "PERMISSION_DENIED"):
            self.connect(api_key=key.secret).kv.live("f/")
        with self.assertRaises(flotilla.UnavailableError):
            self.connect(self.refusing_url(), timeout=0.05).kv.live("f/")

    @asynchronous
    async def test_a_live_view_survives_a_failing_callback_and_closes_with_its_client(self, client):
        async def fail(_):
            raise KeyError

        with self.assertLogs("flotilla"):
            live = await client.kv.live("f/", on_change=fail)
            self.assertTrue(await live.wait_revision(await client.kv.put("f/a", "1")))
            await client.close()
        with self.refused(flotilla.ClosedError, "CLOSED"):
            await live.wait()
        self.assertEqual(texts(live), {"f/a": "1"})
