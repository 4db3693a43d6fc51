"""The errors that a server older than 0.5.0 causes."""

from unittest import mock

from flotilla import FlotillaError, QueueSettings, txn
from flotilla._http import Http
from flotilla._wire import error_of_call

from .rig import Case

REQUIREMENT = "needs a server of 0.5.0 or later"


class OldServers(Case):
    def test_an_unknown_field_fails_at_once_and_names_the_required_version(self):
        message = 'unmarshal message: proto: (line 1:9): unknown field "ttl"'
        details = [{"type": "flotilla.v1.ErrorInfo", "value": "CAI"}]
        rejection = error_of_call(400, {"code": "invalid_argument", "message": message, "details": details})
        self.assertEqual(rejection.reason, "UNIMPLEMENTED")
        with mock.patch.object(Http, "call", side_effect=rejection) as sent:
            self.assertRaisesRegex(FlotillaError, REQUIREMENT, self.client.kv.put, "a", "", ttl=600)
            self.assertRaisesRegex(FlotillaError, REQUIREMENT, self.client.transaction, [txn.add("a", ttl=600)])
        self.assertEqual(sent.call_count, 2)

    def test_settings_are_replaced_on_a_server_without_update_fields(self) -> None:
        message = 'unmarshal message: proto: (line 1:9): unknown field "updateFields"'
        rejection = error_of_call(400, {"code": "invalid_argument", "message": message})
        with mock.patch.object(Http, "call", side_effect=[rejection, {}]) as sent:
            self.client.queue("q").configure(QueueSettings(fifo=True))
        self.assertEqual(["updateFields" in str(call) for call in sent.call_args_list], [True, False])

    def test_an_unknown_call_names_the_required_version(self):
        for body in None, {"code": "unimplemented", "message": "path not found"}:
            with mock.patch.object(Http, "call", side_effect=error_of_call(404, body)):
                for call in self.client.kv.get_with_ttl, self.client.rate_limiter(1).check:
                    self.assertRaisesRegex(FlotillaError, REQUIREMENT, call, "a")
