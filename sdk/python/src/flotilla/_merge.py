"""Applies a change of a typed value to its stored JSON. The Go and TypeScript SDKs use the same rules."""

from __future__ import annotations

import json
from collections import defaultdict, deque
from collections.abc import Container
from dataclasses import dataclass
from typing import Any, TypeAlias

from ._errors import InvalidError

Tree: TypeAlias = Any
"""A parsed JSON value whose numbers are instances of _Number."""

_MISSING = object()


@dataclass(frozen=True, slots=True)
class _Number:
    text: str

    @property
    def digits(self) -> str:
        """The significant digits."""
        return self.text.lower().partition("e")[0].replace(".", "").strip("-0")


def tree_of(text: str | bytes) -> Tree:
    return json.loads(text, parse_int=_Number, parse_float=_Number, parse_constant=_Number)


def text_of(tree: Tree, sort: bool = False) -> str:
    if isinstance(tree, dict):
        members = [f"{text_of(name)}:{text_of(value, sort)}" for name, value in tree.items()]
        return "{" + ",".join(sorted(members) if sort else members) + "}"
    if isinstance(tree, list):
        return "[" + ",".join(text_of(value, sort) for value in tree) + "]"
    return tree.text if isinstance(tree, _Number) else json.dumps(tree, ensure_ascii=False)


def merge(stored: Tree, before: Tree, after: Tree, name: str = "the value") -> Tree:
    """Apply the difference between `before` and `after` to `stored`, which keeps the members that the class lacks."""
    if isinstance(stored, dict) and isinstance(after, dict) and (before is _MISSING or isinstance(before, dict)):
        return _merge_objects(stored, {} if before is _MISSING else before, after)
    if before == after:
        return stored
    if all(isinstance(tree, list) for tree in (stored, before, after)) and len(stored) == len(before):
        return _merge_arrays(_in_order_of(before, stored), before, after, name)
    return after


def count_hidden(stored: Tree, before: Tree) -> int:
    """Count the members and the numbers of `stored` that its decoded form lacks or has rounded."""
    if isinstance(stored, dict) and isinstance(before, dict):
        return sum(count_hidden(value, before.get(name, _MISSING)) for name, value in stored.items())
    if isinstance(stored, list) and isinstance(before, list):
        return sum(map(count_hidden, stored, before)) + len(stored[len(before):])
    if before is _MISSING:
        return 1
    return isinstance(stored, _Number) and isinstance(before, _Number) and stored.digits != before.digits


def _merge_objects(stored: dict[str, Tree], before: dict[str, Tree], after: dict[str, Tree]) -> Tree:
    merged = {name: value for name, value in stored.items() if name in after or name not in before}
    for name, value in after.items():
        old = before.get(name, _MISSING)
        if name in stored:
            merged[name] = merge(stored[name], old, value, repr(name))
        elif value is not None or old is not None:
            merged[name] = value  # also a default, because the next read may compute another
    return merged


def _in_order_of(before: list[Tree], stored: list[Tree]) -> list[Tree]:
    """Reorder the stored elements as the class has done, for example because it holds them in a set."""
    sources = _match_unchanged([text_of(value, True) for value in stored], [text_of(value, True) for value in before])
    others = iter(sorted(set(range(len(stored))) - set(sources.values())))
    return [stored[sources[j] if j in sources else next(others)] for j in range(len(before))]


def _merge_arrays(stored: list[Tree], before: list[Tree], after: list[Tree], name: str) -> Tree:
    """Find the stored element of each element of `after`.

    Unchanged elements may have moved. A changed element must be in the same place among the unchanged elements, and
    resemble its old value.
    """
    keys = [text_of(value, sort=True) for value in before]
    sources = _match_unchanged(keys, [text_of(value, sort=True) for value in after])
    merged = [stored[sources[j]] if j in sources else value for j, value in enumerate(after)]
    survivors = defaultdict(list)
    for i in sources.values() if len(before) != len(after) else ():
        survivors[keys[i]].append(i)

    def hides_data(i: int) -> bool:
        return isinstance(stored[i], (dict, list)) and count_hidden(stored[i], before[i]) > 0

    added = _changed_by_place(len(after), sources)
    all_added = [after[j] for news in added for j in news]
    for olds, news in zip(_changed_by_place(len(before), set(sources.values())), added):
        for n, i in enumerate(olds):
            has_twin = any(stored[k] != stored[i] and (hides_data(i) or hides_data(k)) for k in survivors[keys[i]])
            if not has_twin and len(news) == len(olds) and _similar(before[i], after[news[n]]):
                merged[news[n]] = merge(stored[i], before[i], after[news[n]], name)
            elif has_twin or (hides_data(i) and (news or any(_similar(before[i], value) for value in all_added))):
                raise InvalidError(
                    f"cannot tell whether an element of {name} with unknown fields was changed or replaced: add those "
                    "fields to the class, or change, add and remove elements in separate updates",
                    "INVALID_FIELD",
                )
    return merged


def _match_unchanged(before: list[str], after: list[str]) -> dict[int, int]:
    """Map the index of each unchanged element in `after` to its index in `before`."""
    sources = {i: i for i, key in enumerate(before) if len(before) == len(after) and key == after[i]}
    free: dict[str, deque[int]] = defaultdict(deque)
    for i, key in enumerate(before):
        if i not in sources:
            free[key].append(i)
    for j, key in enumerate(after):
        if j not in sources and free[key]:
            sources[j] = free[key].popleft()
    return sources


def _changed_by_place(length: int, unchanged: Container[int]) -> list[list[int]]:
    """Group the indexes of the changed elements by the number of unchanged elements that come first."""
    places: list[list[int]] = [[]]
    for i in range(length):
        if i in unchanged:
            places.append([])
        else:
            places[-1].append(i)
    return places


def _similar(before: Tree, after: Tree) -> bool:
    """Return whether `after` looks like an edit of `before`: they differ in one member, or in at most half of them."""
    if not (isinstance(before, dict) and isinstance(after, dict)):
        return isinstance(before, list) and isinstance(after, list)
    same: int = sum(before.get(name, _MISSING) == value for name, value in after.items())
    return len(before.keys() | after.keys()) - same <= max(1, same)
