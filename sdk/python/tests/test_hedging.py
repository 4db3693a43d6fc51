"""Servers that hang or are slow, on a fake clock."""

import asyncio
import json
import selectors
import time
import unittest
from unittest import mock

import flotilla
from flotilla._calls import RetryLoop
from flotilla._errors import timed_out
from flotilla._http import Http
from flotilla._streams import Waits

HANGS = 3600


class FakeClock(selectors.SelectSelector):
    """An event loop selector that advances a fake clock instead of blocking."""

    now = 0.0

    def select(self, timeout=None):
        self.now += timeout + 1e-6
        return []


async def put(client, namespace="a"):
    """Write a key, and return the duration of the write in whole seconds."""
    began = time.monotonic()
    await client.namespace(namespace).kv.put("k", "")
    return int(time.monotonic() - began)


class Hedging(unittest.TestCase):
    def against(self, servers, work, **options):
        """Run work(client) against fake servers. Each server is a dict from namespace to response delay in seconds."""
        clock, by_url = FakeClock(), {f"http://n{number}.invalid": server for number, server in enumerate(servers)}
        self.request_ids = set()

        async def call(http, rpc, body, timeout, parent=""):
            request, server = json.loads(body), by_url[http._url]
            if rpc == "KVService/Batch" and not request:
                return {"location": {"region": server["region"]}} if "region" in server else {}
            self.request_ids.add(request.get("requestId"))
            server["calls"] = server.get("calls", 0) + 1
            if server.get("full"):
                limit = {"limit": "connections_max"}
                raise http.note_rejection(flotilla.QuotaError("too many", "QUOTA_EXCEEDED", metadata=limit))
            if server.get("cut_off"):
                raise flotilla.UnavailableError("the node is cut off", "NOT_LEADER")
            if "wait" in request:
                await asyncio.sleep(15)
            delay = server.get(request.get("namespace"), 0) if not rpc.endswith("Lease") else 0
            await asyncio.sleep(min(delay, timeout))
            if delay > timeout:
                raise timed_out(sent=True)
            if server.get("rejects"):
                raise flotilla.ConflictError("the key has changed", "REVISION_MISMATCH")
            return {"id": "1", "ttl": "15s", "leases": [{"ttl": "15s"}]}

        async def run():
            async with flotilla.AsyncClient(list(by_url), api_key="key", namespace="a", **options) as client:
                try:
                    return await work(client)
                finally:
                    await asyncio.sleep(10)  # let abandoned requests finish

        no_streams = mock.patch.object(Waits, "available", lambda _: False)
        with mock.patch("time.monotonic", lambda: clock.now), mock.patch.object(Http, "call", call), no_streams:
            loop = asyncio.SelectorEventLoop(clock)
            self.addCleanup(loop.close)
            return loop.run_until_complete(run())

    def test_clients_spread_in_the_first_region_and_fail_over_there_first(self):
        homes = set()
        for _ in range(40):
            servers = [{"region": "east"}, {"region": "west"}, {"region": "east"}]

            async def work(client, servers=servers):
                async def served_by():
                    for server in servers:
                        server["calls"] = 0
                    await put(client)
                    return next(at for at, one in enumerate(servers) if one["calls"] and not one.get("full"))

                self.assertEqual(await served_by(), 0)
                await asyncio.sleep(2)
                homes.add(home := await served_by())
                servers[home]["full"] = True
                self.assertEqual(await served_by(), 2 - home)
                servers[2 - home]["full"] = True
                self.assertEqual(await served_by(), 1)

            with self.assertLogs("flotilla"):  # it waits on a quota
                self.against(servers, work)
        self.assertEqual(homes, {0, 2})

    def test_clients_stay_at_the_first_server_on_request_or_if_it_reports_no_region(self):
        async def work(client):
            await put(client)
            await asyncio.sleep(2)
            await put(client)

        for server, options in 20 * [({}, {}), ({"region": ""}, {"keep_url_order": True})]:
            servers = [dict(server), dict(server)]
            self.against(servers, work, **options)
            self.assertEqual(servers[0]["calls"], 2)

    def test_clients_move_once_the_first_server_reports_its_region_again(self):
        servers = [{}, {"region": ""}]

        async def work(client):
            await put(client)
            await asyncio.sleep(2)
            servers[0]["region"] = ""
            await asyncio.sleep(40)
            await put(client)

        with mock.patch("random.sample", lambda order, _: order[::-1]):
            self.against(servers, work)
        self.assertEqual([server["calls"] for server in servers], [1, 1])

    def test_each_namespace_tracks_unresponsive_servers_separately(self):
        async def work(client):
            return [await put(client, namespace) for namespace in "abab"]

        self.assertEqual(self.against([{"a": HANGS}, {"b": HANGS}], work), [2, 2, 0, 0])

    def test_servers_in_a_failed_region_are_skipped_quickly(self):
        self.assertEqual(self.against([{"a": HANGS}] * 3 + [{}], put), 3)

    def test_a_call_completes_if_all_servers_are_slow(self):
        self.assertEqual(self.against([{"a": 9}, {"a": 9}], put), 9)
        self.assertEqual(len(self.request_ids), 1)

    def test_a_write_succeeds_if_the_first_request_is_rejected_but_the_hedged_request_is_applied(self):
        self.assertEqual(self.against([{"a": 3, "rejects": True}, {"a": 3}], put), 5)

    def test_a_hedged_write_has_an_unknown_outcome_while_its_first_request_hangs(self):
        with self.assertRaises(flotilla.ConflictError) as caught:
            self.against([{"a": HANGS}, {"rejects": True}], put)
        self.assertTrue(caught.exception.outcome_unknown)

    def test_a_long_poll_on_a_partitioned_server_fails_over_or_reports_the_outage(self):
        async def work(client):
            caller = client.kv._caller
            poll = asyncio.create_task(caller.wait_for("ElectionService/Leader", {}, bool, RetryLoop(caller.link)))
            await asyncio.sleep(3)
            outcome = poll.done(), client.state.connected
            poll.cancel()
            return outcome

        self.assertEqual(self.against([{"cut_off": True}, {}], work), (True, True))
        self.assertEqual(self.against([{"cut_off": True}], work), (False, False))

    def test_a_lease_stays_alive_when_servers_hang_or_are_slow(self):
        async def work(client):
            async with client.leases.hold(15) as lease:
                await asyncio.sleep(120)
                return lease.held

        for servers in [{"a": HANGS}, {}], [{"a": 8}, {"a": 8}], [{"a": 8}]:
            with self.subTest(servers):
                self.assertTrue(self.against(servers, work))
