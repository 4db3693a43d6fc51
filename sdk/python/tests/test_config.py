"""Watched configuration documents."""

import queue
from dataclasses import dataclass

import flotilla

from .rig import PATIENCE, Case, eventually


@dataclass(frozen=True)
class Limits:
    orders_max: int


def parse(data):
    return Limits(**data)


class Config(Case):
    def test_an_invalid_version_is_ignored_and_a_valid_version_is_applied(self):
        configs, changes = self.client.configs, queue.Queue()
        configs.publish("limits", {"orders_max": 1})
        with configs.watch("limits", parse, on_change=changes.put) as limits, self.assertLogs("flotilla"):
            self.assertEqual((limits.value, limits.version, limits.stale), (Limits(1), 1, False))
            configs.publish("limits", {"typo": 2})
            self.assertIsInstance(eventually(lambda: limits.error), TypeError)
            self.assertEqual(limits.value, Limits(1))
            configs.publish("limits", "orders_max: 3", content_type="yaml")
            self.assertEqual(changes.get(timeout=PATIENCE), Limits(3))
            self.assertEqual((limits.value, limits.version, limits.error), (Limits(3), 3, None))

    def test_warnings_are_logged_when_a_document_is_published(self):
        with self.assertLogs("flotilla") as logged:
            self.client.configs.publish("limits", "size: 1_000", content_type="yaml")
        self.assertIn("1_000", logged.output[0])

    def test_an_application_starts_with_the_newest_valid_version(self):
        for body in ({"orders_max": 1}, {"orders_max": 2}, {"typo": 3}, {"typo": 4}):
            self.client.configs.publish("limits", body)
        with self.assertLogs("flotilla"), self.client.configs.watch("limits", parse) as limits:
            self.assertEqual((limits.value, limits.version), (Limits(2), 2))

    def test_watching_a_missing_document_fails_unless_a_default_is_given(self):
        configs = self.client.configs
        with self.assertLogs("flotilla"), self.refused(flotilla.NotFoundError, "CONFIG_NOT_FOUND"):
            configs.watch("motto", str)
        with configs.watch("motto", str, default="none") as motto:
            self.assertEqual(motto.value, "none")
            configs.publish("motto", "sail on", content_type="text/plain")
            eventually(lambda: motto.value == "sail on")
            configs.delete("motto")
            eventually(lambda: motto.value == "none")

    def test_an_application_starts_with_the_saved_version_if_the_server_is_unreachable(self):
        cache = self.directory() / "limits.json"
        self.client.configs.publish("limits", {"orders_max": 1})
        self.client.configs.watch("limits", parse, cache=cache).close()
        offline = self.connect(self.refusing_url())
        with offline.configs.watch("limits", parse, cache=cache, start_wait=0) as limits:
            self.assertEqual((limits.value, limits.version, limits.stale), (Limits(1), 1, True))
        cache.write_text("{")
        with self.assertLogs("flotilla"), self.assertRaises(flotilla.UnavailableError):
            offline.with_timeout(0.1).configs.watch("limits", parse, cache=cache)
