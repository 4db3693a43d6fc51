import unittest
from unittest import mock

from flotilla._request_ids import RequestIds


class RequestIdsTest(unittest.TestCase):
    def test_ids_of_each_second_form_a_group(self):
        generate, ids = RequestIds(), []
        for second in (100.1, 100.9, 101.0, 50.0):  # the clock is set back
            with mock.patch("time.time", return_value=second):
                ids += [generate() for _ in range(20)]
        self.assertEqual(len(set(ids)), 80)
        groups = [one.split("~")[1] for one in ids if one.startswith("sdk~")]
        self.assertEqual([groups.count(group) for group in dict.fromkeys(groups)], [32, 12, 12])
