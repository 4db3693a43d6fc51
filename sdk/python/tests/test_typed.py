"""Tests of typed values that the shared scenarios do not cover."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any
from unittest import mock

from flotilla import ConflictError, InvalidError, JobKind

from .expiry_scenario import Count, hours
from .rig import PATIENCE, Case


@dataclass
class Box:
    value: Any


@dataclass
class Sorted:
    tags: list[str]

    def __post_init__(self) -> None:
        self.tags.sort()


def increment(current: Count | None) -> Count:
    return Count(current.count + 1 if current else 1)


class TypedValues(Case):
    def test_concurrent_updates_keep_the_expiry_time_of_the_key(self) -> None:
        counts = self.client.typed_kv(Count)
        counts.put("a", Count(0), ttl=3600)
        before = counts.extend_ttl("a", 7200)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: counts.update("a", increment), range(8)))
        after = counts.get_with_ttl("a")
        self.assertEqual((after.value, hours(after.remaining)), (Count(8), "2h"))
        self.assertLessEqual(after.remaining, before.remaining)

    def test_update_recreates_a_deleted_key_only_if_it_was_permanent(self) -> None:
        counts = self.client.typed_kv(Count)
        counts.put("a", Count(5), ttl=3600)
        seen: list[Count | None] = []

        def delete_and_increment(current: Count | None) -> Count:
            seen.append(current)
            self.client.kv.delete("a")
            return increment(current)

        for key, if_exists in ("a", False), ("never", True):
            with self.refused(ConflictError, "KEY_NOT_FOUND"):
                counts.update(key, delete_and_increment, if_exists=if_exists)
        counts.put("a", Count(6))
        counts.update("a", delete_and_increment)
        self.assertEqual(seen, [Count(5), Count(6), None])
        after = counts.get_with_ttl("a")
        self.assertEqual((after.value, after.remaining), (Count(1), None))

    def test_a_value_of_the_wrong_type_is_rejected_and_the_key_is_unchanged(self) -> None:
        counts = self.client.typed_kv(Count)
        for value in b"\xff", b"[]", b"{}":
            self.client.kv.put("a", value)
            self.assertRaises(InvalidError, counts.update, "a", increment)
            self.assertRaises(TypeError, counts.put, "a", {"count": 1})
            self.assertEqual(self.client.kv.get("a").value, value)

    def test_a_value_is_read_back_equal_or_rejected(self) -> None:
        boxes = self.client.typed_kv(Box)
        for value in (1, 2), {1: "a"}, float("inf"), [float("nan")]:
            self.assertRaises(InvalidError, boxes.put, "a", Box(value))
            self.assertRaises(InvalidError, JobKind("box", Box), Box(value))
        self.assertIsNone(boxes.get("a"))
        boxes.put("a", Box(["Жук", "\ud83d", 2**70]))
        self.assertEqual(boxes.get("a").value, Box(["Жук", "\ud83d", 2**70]))
        self.assertIn("Жук", self.client.kv.get("a").text)

    def test_an_update_removes_from_a_list_that_the_class_reorders(self) -> None:
        self.client.kv.put("a", '{"tags":["c","\\u0061","b"]}')
        self.client.typed_kv(Sorted).update("a", lambda _: Sorted(["b", "c"]))
        self.assertEqual(self.client.kv.get("a").text, '{"tags":["b","c"]}')

    def test_conflicts_are_retried_until_the_timeout(self) -> None:
        counts = self.client.typed_kv(Count)
        conflict = mock.Mock(side_effect=lambda _: Count(counts.put("a", Count(0))))
        with mock.patch("flotilla._typed.time") as time:
            time.monotonic.side_effect = [0, 1, 2, PATIENCE]
            self.assertRaises(ConflictError, counts.update, "a", lambda current: conflict(current))
        self.assertEqual(conflict.call_count, 3)

    def test_create_with_an_unknown_outcome_is_not_repeated(self) -> None:
        counts = self.client.typed_kv(Count)
        stale, exists = (ConflictError("", name, outcome_unknown=True) for name in ("REVISION_MISMATCH", "KEY_EXISTS"))
        with mock.patch("flotilla._kv.AsyncKV.put", side_effect=[stale, exists, 1]):
            with self.refused(ConflictError, "KEY_EXISTS"):
                counts.update("a", increment)
