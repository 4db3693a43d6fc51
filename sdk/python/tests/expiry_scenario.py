"""The scenario commands for TTLs, typed values and rate limits."""

import operator
from dataclasses import dataclass
from datetime import timedelta

import flotilla
from flotilla import txn

from .tenant_scenario import done

RELATIONS = {"less": operator.lt, "greater": operator.gt, "equal": operator.eq, "notequal": operator.ne}


@dataclass
class Count:
    count: int


def hours(length: timedelta) -> str:
    return f"{round(length / timedelta(hours=1))}h"


def describe_entry(entry: flotilla.EntryWithTTL | None) -> str:
    if entry is None:
        return "nothing"
    return f"{entry.text}, no TTL" if entry.remaining is None else f"{entry.text}, {hours(entry.remaining)} left"


def describe_limit(result: flotilla.RateLimitResult) -> str:
    state = f"{result.remaining} left, full in {hours(result.reset_after)}"
    return f"allowed, {state}" if result else f"denied, {state}, retry in {hours(result.retry_after)}"


class ExpiryCommands:
    async def do_getttl(self, key: str) -> str:
        return describe_entry(await done(self.client.kv.get_with_ttl(key)))

    async def do_extend(self, key: str) -> str:
        return describe_entry(await done(self.client.kv.extend_ttl(key, self.number("ttl"))))

    async def do_setttl(self, key: str) -> str:
        return f"revision {await done(self.client.kv.set_ttl(key, self.number('ttl')))}"

    async def do_removettl(self, key: str) -> str:
        return f"revision {await done(self.client.kv.remove_ttl(key))}"

    async def do_number(self, key: str, relation: str, number: str) -> str:
        condition = RELATIONS[relation](txn.Key(key).number, int(number))
        return "true" if await done(self.client.transaction(when=[condition])) else "false"

    async def do_putjson(self, key: str, count: str) -> str:
        revision = await done(self.client.typed_kv(Count).put(key, Count(int(count)), ttl=self.number("ttl")))
        return f"revision {revision}"

    async def do_getjson(self, key: str) -> int | str:
        entry = await done(self.client.typed_kv(Count).get(key))
        return entry.value.count if entry else "nothing"

    async def do_updatejson(self, key: str, delta: str, *conflicts: str) -> int:
        counts, pending = self.client.typed_kv(Count), [Count(int(count)) for count in conflicts]

        def add(current: Count | None) -> Count:
            if pending:
                counts.put(key, pending.pop())
            return Count((current.count if current else 0) + int(delta))

        async def add_async(current: Count | None) -> Count:
            if pending:
                await counts.put(key, pending.pop())
            return add(current)

        change = add if isinstance(self.client, flotilla.Client) else add_async
        return (await done(counts.update(key, change, ttl=self.number("ttl")))).value.count

    async def do_limiter(self, rate: str, period: str, burst: str = "") -> None:
        await self.keep(self.client.rate_limiter(int(rate), int(period), burst=int(burst) if burst else None))

    async def do_take(self, limiter: str, bucket: str, *cost: str) -> str:
        return describe_limit(await done(self.kept[limiter].check(bucket, *map(int, cost))))

    async def do_tokens(self, limiter: str, bucket: str, *cost: str) -> str:
        return describe_limit(await done(self.kept[limiter].get(bucket, *map(int, cost))))

    async def do_refund(self, limiter: str, bucket: str, *cost: str) -> str:
        return describe_limit(await done(self.kept[limiter].refund(bucket, *map(int, cost))))

    async def do_refill(self, limiter: str, bucket: str) -> None:
        await done(self.kept[limiter].reset(bucket))

    async def do_guarded(self, queue: str, *limits: str) -> list[str]:
        when = [self.kept[limiter].condition(bucket) for limiter, bucket in zip(limits[::2], limits[1::2])]
        result = await done(self.client.transaction([txn.send(queue, "job")], when=when))
        return ["done" if result else "not done", *map(describe_limit, result.rate_limits)]
