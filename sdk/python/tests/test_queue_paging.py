"""Results that need several pages. A real server pages a redrive only for tens of thousands of dead letters."""

from unittest import mock

from flotilla._calls import Caller

from .rig import Case


class Paging(Case):
    def test_a_redrive_continues_after_an_empty_page(self) -> None:
        pages = [{"more": True, "nextPageToken": "a"}, {"moved": 2}]
        with mock.patch.object(Caller, "call", side_effect=pages) as sent:
            self.assertEqual(self.client.queue("dead").redrive(source="jobs"), 2)
        self.assertEqual([call.args[1]["pageToken"] for call in sent.call_args_list], [None, "a"])

    def test_the_list_of_groups_continues_after_the_empty_group(self) -> None:
        pages = [{"groups": [{}], "more": True}, {"groups": [{"name": "a"}]}]
        with mock.patch.object(Caller, "call", side_effect=pages) as sent:
            self.assertEqual([group.name for group in self.client.queue("jobs").overridden_groups()], ["", "a"])
        self.assertEqual([call.args[1]["after"] for call in sent.call_args_list], [None, ""])
