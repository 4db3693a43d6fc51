"""Writes with a TTL to older clusters. The shared scenarios cover current clusters."""

from unittest import mock

from flotilla import FlotillaError, txn
from flotilla._http import Http
from flotilla._wire import error_of_call

from .rig import Case


class OlderClusters(Case):
    def test_a_ttl_falls_back_to_a_lease_on_an_older_server(self):
        self.check(error_of_call(400, {"code": "invalid_argument", "message": '(line 1:9): unknown field "ttl"'}))

    def test_a_ttl_falls_back_to_a_lease_at_an_older_feature_level(self):
        self.check(FlotillaError("this operation requires a higher feature level", "UNIMPLEMENTED"))

    def check(self, rejection):
        send, kv = Http.call, self.client.kv

        async def reject_ttls(http, rpc, body, *rest):
            if rpc.startswith("KVService/") and '"ttl"' in body:
                raise rejection
            return await send(http, rpc, body, *rest)

        with mock.patch.object(Http, "call", reject_ttls):
            revision = kv.put("session", "eve", ttl=600, request_id="once")
            self.assertEqual(self.client.leases.get(kv.get("session").lease).ttl.seconds, 600)
            with self.refused(FlotillaError, "UNIMPLEMENTED"):
                kv.add("count", ttl=600)
            for operation in (txn.put("count", "1", ttl=600), txn.add("count", ttl=600)):
                with self.refused(FlotillaError, "UNIMPLEMENTED"):
                    self.client.transaction([operation])
            self.assertEqual(kv.add("count").value, 1)
            self.assertTrue(self.client.transaction([txn.put("other", ""), txn.add("count")]))
        self.assertEqual(kv.put("session", "eve", ttl=600, request_id="once"), revision, "a retry after the upgrade")
