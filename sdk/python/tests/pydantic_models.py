"""Typed values that are Pydantic 2 models. Run these tests with `make test-pydantic`."""

from typing import Any

from pydantic import BaseModel, ConfigDict, Field, Json, PrivateAttr, SecretStr, computed_field, field_serializer

from flotilla import InvalidError, JobKind

from .rig import Case


class Counted(BaseModel):
    uses: int = 0


class Secret(Counted):
    token: SecretStr


class StoredSecret(Secret):
    @field_serializer("token", when_used="json")
    def reveal(self, token: SecretStr) -> str:
        return token.get_secret_value()


class OneWayAlias(Counted):
    page_size: int = Field(10, serialization_alias="pageSize")


class Alias(Counted):
    model_config = ConfigDict(populate_by_name=True)
    page_size: int = Field(10, alias="pageSize")


class Excluded(Counted):
    note: str = Field("", exclude=True)


class Limit(Counted):
    limit: float | None


class Computed(Counted):
    @computed_field
    def twice(self) -> int:
        return 2 * self.uses


class StrictComputed(Computed):
    model_config = ConfigDict(extra="forbid")


class Embedded(Counted):
    data: Json[list[int]]


class Private(Counted):
    _cache: object = PrivateAttr(default_factory=object)


class Members(BaseModel):
    ids: set[int]


class Line(BaseModel):
    count: int


class Order(BaseModel):
    lines: list[Line]


class Models(Case):
    def updated(self, kind: Any, stored: str, **changes: object) -> str:
        self.client.kv.put("a", stored)
        self.client.typed_kv(kind).update("a", lambda old: old.model_copy(update=changes))
        return self.client.kv.get("a").text

    def test_values_are_read_back_equal(self) -> None:
        for value in StoredSecret(token="s"), Alias(page_size=5), StrictComputed(uses=1), Embedded(data="[1]"):
            values = self.client.typed_kv(type(value))
            values.put("a", value)
            self.assertEqual(values.get("a").value, value)
        self.client.typed_kv(Private).put("a", Private())

    def test_values_that_would_change_are_rejected(self) -> None:
        for value in Secret(token="s3cr3t"), OneWayAlias(page_size=5), Excluded(note="n"), Limit(limit=float("inf")):
            self.assertRaises(InvalidError, JobKind("kind", type(value)), value)
            with self.assertRaises(InvalidError) as raised:
                self.client.typed_kv(type(value)).put("a", value)
            self.assertNotIn("s3cr3t", str(raised.exception))
        self.assertIsNone(self.client.kv.get("a"))

    def test_an_update_changes_only_its_field(self) -> None:
        for kind, member in (Secret, '"token":"s"'), (Excluded, '"note":"n"'), (Alias, '"page_size":5'):
            self.assertEqual(self.updated(kind, '{"uses":0,%s}' % member, uses=1), '{"uses":1,%s}' % member)
        self.assertEqual(self.updated(Computed, '{"uses":1,"twice":2}', uses=2), '{"uses":2,"twice":4}')
        self.assertEqual(self.updated(Alias, '{"uses":0,"pageSize":5}', page_size=6), '{"uses":0,"pageSize":6}')
        order = '{"lines":[{"count":%d,"gift":true}]}'
        self.assertEqual(self.updated(Order, order % 1, lines=[Line(count=2)]), order % 2)

    def test_an_update_removes_from_a_set(self) -> None:
        self.assertEqual(self.updated(Members, '{"ids":[3,1,2]}', ids={2, 3}), '{"ids":[2,3]}')

    def test_an_update_that_would_lose_a_new_secret_is_rejected(self) -> None:
        self.assertRaises(InvalidError, self.updated, Secret, '{"token":"old"}', token=SecretStr("new"))
