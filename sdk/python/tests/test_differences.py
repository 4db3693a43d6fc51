"""Service and configuration watches with differences and reports. tests/chaos compares them with a real cluster."""

import asyncio
import base64
import gzip
import json
import queue
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from flotilla._http import Http
from flotilla._streams import Waits

from .rig import PATIENCE, Case, eventually


def encoded(data):
    return base64.b64encode(data).decode()


def compressed(response):
    return {"compressed": encoded(gzip.compress(json.dumps(response).encode()))}


def named(*ids):
    return [{"id": id} for id in ids]


class Scripted(Case):
    """The test provides the responses to reads, and the messages of the wait stream."""

    def setUp(self):
        super().setUp()
        self.reads, self.responses, self.waits, self.canceled = [], [], queue.Queue(), []
        test = self

        async def call(_, rpc, body, *rest):
            test.reads.append(json.loads(body))
            return test.responses.pop(0)

        async def serve(stream, _):
            test.stream, test.loop = stream, asyncio.get_running_loop()
            while not stream._tasks.closing.done():
                for message in map(json.loads, stream._requests()):
                    test.canceled += message.get("cancelIds", [])
                    for wait in message.get("waits", ()):
                        test.waits.put(wait)
                stream._unsent, stream._canceled = {}, []
                await asyncio.sleep(0.001)

        for patch in mock.patch.object(Http, "call", call), mock.patch.object(Waits, "_serve", serve):
            patch.start()
            self.addCleanup(patch.stop)

    def next_wait(self):
        self.wait = self.waits.get(timeout=PATIENCE)
        return self.wait["request"]

    def push(self, *answers, more=False):
        results = [{"id": str(self.wait["id"]), "answer": answer, "more": more} for answer in answers]
        self.loop.call_soon_threadsafe(self.stream._deliver, {"results": results})

    def test_pushed_differences_are_applied_in_byte_order_and_leave_earlier_lists_alone(self):
        self.responses.append(compressed({"version": "1", "instances": named("b", "d", "\uff5e")}))
        with self.client.registry.watch("orders", zone="a") as lists:
            before = lists.poll(PATIENCE)
            before.reverse()  # the list belongs to the application
            request = self.next_wait()
            self.assertEqual((self.wait["follow"], request["acceptChanges"], request["zone"]), (True, True, "a"))
            self.assertEqual(self.reads[0]["compression"], "COMPRESSION_GZIP_JSON")
            self.push(
                {"version": "2", "baseVersion": "1", "instances": named("a", "\U0001f600"), "removedIds": ["c", "d"]},
                compressed({"version": "3", "baseVersion": "2", "instances": [{"id": "b", "port": 80}]}),
                more=True,
            )
            after = lists.poll(PATIENCE)
            self.assertEqual([(one.id, one.port) for one in after], [("a", 0), ("b", 80), ("\uff5e", 0), ("😀", 0)])
            self.assertIs(after[2], before[0], "an unchanged instance must not be converted again")
            self.assertEqual([(one.id, one.port) for one in before], [("\uff5e", 0), ("d", 0), ("b", 0)])
            self.push({"version": "4", "baseVersion": "3"})
            self.assertEqual(self.next_wait()["knownVersion"], 4)
            self.assertIsNone(lists.poll(0), "an empty difference must yield nothing")
            self.push({}, more=True)
            self.assertEqual(lists.poll(PATIENCE), [])
        eventually(lambda: self.canceled == [self.wait["id"]])

    def test_the_whole_list_is_read_again_if_a_difference_has_another_base(self):
        self.responses += [{"version": "1", "instances": named("a", "b")}, {"version": "3", "instances": named("x")}]
        with self.client.registry.watch("orders") as lists:
            lists.poll(PATIENCE)
            self.next_wait()
            self.push({"version": "3", "baseVersion": "2", "removedIds": ["b"]}, more=True)
            self.assertEqual([one.id for one in lists.poll(PATIENCE)], ["x"])
            self.assertNotIn("knownVersion", self.reads[1])
            eventually(lambda: self.canceled == [self.wait["id"]])

    def test_a_configuration_watch_applies_deltas_and_reports_after_parsing(self):
        def version(number, **content):
            fields = {"name": "limits", "version": number, "serial": 10 * number, "publishTime": "2027-01-01T00:00:00Z"}
            return {"documents": [{**fields, **content}]}

        def max_is(digit):
            return {"json": [{"length": 7, "insert": encoded(digit)}, {"offset": 8, "length": 1}]}

        def parse(data):
            if data["max"] == 0:
                raise ValueError("\ud800" + "é" * 2000)
            return data["max"]

        self.responses += [compressed(version(1, json=encoded(b'{"max":1}'))), {}]  # and an empty history
        with self.client.configs.watch("limits", parse) as limits, self.assertLogs("flotilla"):
            request = self.next_wait()
            self.assertEqual((request["form"], request["acceptChanges"]), ("CONFIG_FORM_JSON", True))
            self.assertEqual(request["watcherId"], self.reads[0]["watcherId"])
            self.assertEqual(request["reports"], [{"name": "limits", "version": 1}])
            self.push(version(2, delta=max_is(b"0")))
            error = "ValueError: ?" + "é" * 505
            self.assertEqual(
                self.next_wait()["reports"], [{"name": "limits", "version": 1, "rejectedVersion": 2, "error": error}]
            )
            self.push(version(3, delta=max_is(b"3")))
            self.assertEqual((self.next_wait()["reports"], limits.value), ([{"name": "limits", "version": 3}], 3))
            self.responses.append(version(4, json=encoded(b'{"max":4}')))
            self.push(version(4, delta={"json": [{"offset": 3, "length": 100}]}))
            self.assertEqual((self.next_wait()["knownSerials"], limits.value), ([40], 4))
            self.assertNotIn("knownSerials", self.reads[-1])
            self.responses.append({})
        self.assertEqual((self.reads[-1]["stopped"], self.reads[-1]["watcherId"]), (True, request["watcherId"]))

    def test_a_watch_that_cannot_start_leaves_its_error_on_the_server(self):
        document = {"name": "limits", "version": 1, "body": encoded(b"x"), "publishTime": "2027-01-01T00:00:00Z"}
        self.responses += [{"documents": [document]}, {}, {}]
        with self.assertLogs("flotilla"), self.assertRaises(ValueError):
            self.client.configs.watch("limits", int)
        eventually(lambda: self.reads[-1].get("stopped"))
        self.assertEqual(self.reads[-1]["reports"][0]["rejectedVersion"], 1)


class OlderServer(Case):
    """A 0.5.0 server rejects the new fields. The relay misspells one of them, which has the same effect."""

    def setUp(self):
        super().setUp()
        self.old = self.relay()
        self.old.recorded = bytearray()
        self.watcher = self.connect(self.old.url)

    def test_watches_omit_the_fields_that_the_server_rejects(self):
        self.old.rewrite = b"acceptChanges", b"acceptChangez"
        self.client.configs.publish("limits", "1")
        with self.watcher.registry.watch("orders") as lists, self.watcher.configs.watch("limits", int) as limits:
            self.assertEqual(lists.poll(PATIENCE), [])
            self.client.configs.publish("limits", "2")
            with self.client.registry.register("orders", "10.0.0.7"):
                self.assertEqual(len(lists.poll(PATIENCE)), 1)
            eventually(lambda: limits.value == 2)
        self.assertEqual(self.old.recorded.count(b"acceptChanges"), 1, "the client must remember the rejection")

    def test_a_rejection_on_the_stream_fails_no_other_wait(self):
        self.old.rewrite = b'"follow"', b'"fallow"'
        held = self.client.locks.acquire("lock")
        with ThreadPoolExecutor() as threads, held:
            waiting = threads.submit(self.watcher.locks.acquire, "lock")
            eventually(lambda: b"AwaitLockRequest" in self.old.recorded)
            with self.watcher.registry.watch("orders") as lists:
                self.assertEqual(lists.poll(PATIENCE), [])
                eventually(lambda: self.old.recorded.count(b"ResolveServiceRequest") == 2)
                with self.client.registry.register("orders", "10.0.0.7"):
                    self.assertEqual(len(lists.poll(PATIENCE)), 1)
        waiting.result().release()
