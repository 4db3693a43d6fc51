"""API usage that the type checker must accept or reject. This file is never run."""

from dataclasses import dataclass
from datetime import timedelta

import flotilla
from flotilla import txn


@dataclass
class Limits:
    orders_max: int


def blocking(client: flotilla.Client) -> tuple[int, int, str]:
    with client.locks.acquire("reports", wait=timedelta(seconds=5)) as lock:
        revision = client.kv.put("a", b"1", fence=lock.fence)
    client.transaction([txn.put("a", "2")], when=[txn.Key("a").revision == revision])
    client.kv.put("a", 1)  # type: ignore[arg-type]
    client.locks.acquire("reports").tokens  # type: ignore[attr-defined]
    with client.configs.watch("limits", lambda data: Limits(**data)) as limits:
        limits.value.orders  # type: ignore[attr-defined]
        return lock.token, limits.value.orders_max, next(client.kv.watch("a")).key


async def asynchronous(client: flotilla.AsyncClient) -> tuple[int, int, str]:
    async def handle(message: flotilla.AsyncMessage) -> None:
        await client.transaction([txn.ack(message)])

    await client.queue("mails").consume(handle, concurrency="2")  # type: ignore[arg-type]
    lease = await client.leases.hold()
    async with client.locks.acquire("reports", lease=lease) as lock:
        async for change in client.kv.watch(prefix="a"):
            change.keys  # type: ignore[attr-defined]
    limits = await client.configs.watch("limits", lambda data: Limits(**data))
    return lock.token, limits.value.orders_max, change.key


async def leading(blocking: flotilla.Client, client: flotilla.AsyncClient) -> tuple[int, int]:
    async def work(leadership: flotilla.AsyncLeadership) -> int:
        return leadership.token

    blocking.queue("mails").update(lambda settings: None)  # type: ignore[arg-type, return-value]
    return blocking.elections.lead("boss", lambda leader: leader.token), await client.elections.lead("boss", work)


async def typed_values(blocking: flotilla.Client, client: flotilla.AsyncClient) -> tuple[int, int]:
    def raised(limits: Limits | None) -> Limits:
        return Limits(limits.orders_max + 1 if limits else 1)

    blocking.typed_kv(Limits).put("limits", {"orders_max": 1})  # type: ignore[arg-type]
    updated = await client.typed_kv(Limits).update("limits", raised)
    return blocking.typed_kv(Limits).update("limits", raised).value.orders_max, updated.value.orders_max


def job_results(queue: flotilla.Queue) -> int:
    kind = flotilla.JobKind("limits", Limits).returning(Limits)
    queue.job_result(kind, 1).missing  # type: ignore[attr-defined]
    return queue.job_result(kind, queue.send(kind(Limits(1)))).orders_max
