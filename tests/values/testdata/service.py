"""The Python service. See the type service in services_test.go."""

import json
import sys
from dataclasses import dataclass
from typing import Any

import flotilla


@dataclass
class Older:
    id: int
    price: float
    name: str
    owner: dict
    lines: list
    note: str | None = None

    def __post_init__(self):
        """Ignore unknown nested fields, as a Pydantic model does."""
        self.owner = {"name": self.owner["name"]}
        self.lines = [{"sku": line["sku"], "count": line["count"]} for line in self.lines]


@dataclass
class Newer:
    extra: Any
    lines: list
    owner: dict
    name: str
    price: float
    id: int
    note: str | None = None


def change(order, edits, index, text):
    for edit in edits:
        match edit:
            case "rename":
                order.name = text
            case "rename owner":
                order.owner["name"] = text
            case "delete note":
                order.note = None
            case "count":
                order.lines[index]["count"] += 1
            case "prepend":
                order.lines.insert(0, {"sku": text, "count": -1})
            case "remove":
                del order.lines[index]
            case "reverse":
                order.lines.reverse()
            case "replace":
                order.lines[index] = {"sku": text, "count": -1}
    return order


def run(client, key, source, edits, index, text, ttl, lease):
    if edits:
        client.typed_kv(Older).update(key, lambda order: change(order, edits, index, text))
        return ""
    value = client.typed_kv(Newer).get(source).value
    client.typed_kv(Newer).put(key, value, ttl=ttl or None, lease=int(lease) if lease else None)
    return client.queue("orders").send(flotilla.JobKind("order", Newer)(value), dedup_id=source).handle


with flotilla.Client(timeout=60) as client:
    for line in sys.stdin.buffer:
        try:
            reply = {"handle": run(client, **json.loads(line))}
        except flotilla.FlotillaError as error:
            reply = {"error": str(error)}
        print(json.dumps(reply), flush=True)
