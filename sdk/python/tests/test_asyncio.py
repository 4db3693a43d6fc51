"""Behaviour specific to the asyncio client: cancellation, concurrent calls and event loops."""

import asyncio
import functools
import gc
from collections import Counter

import flotilla

from . import endurance
from .rig import PATIENCE, Case, node


def asynchronous(test):
    """Run a test with an AsyncClient, and require that closing the client leaves no task behind."""

    async def run(self):
        self.line = self.relay()
        client = flotilla.AsyncClient(self.line.url, self.api_key, namespace=self.namespace, timeout=PATIENCE)
        async with client:
            await test(self, client)
        await soon(lambda: len(asyncio.all_tasks()) <= 2)  # this task and the task that awaits it

    return functools.wraps(test)(lambda self: asyncio.run(asyncio.wait_for(run(self), PATIENCE)))


async def soon(condition):
    while not condition():
        await asyncio.sleep(0.02)


class Asyncio(Case):
    @asynchronous
    async def test_calls_are_batched_but_fail_independently(self, client):
        calls = [client.kv.add("n") for _ in range(1000)]
        calls += [client.kv.get("n", revision=-1), client.kv.put("", "")]
        *sums, malformed, refused = await asyncio.gather(*calls[:500], *calls[1000:], return_exceptions=True)
        self.assertIsInstance(malformed, flotilla.InvalidError)
        self.assertIsInstance(refused, flotilla.InvalidError)
        before = self.line.requests
        sums += await asyncio.gather(*calls[500:1000])
        self.assertLess(self.line.requests - before, 100)
        self.assertEqual(sorted(total.value for total in sums), list(range(1, 1001)))

    @asynchronous
    async def test_a_watch_is_a_cancellable_async_iterator_and_context_manager(self, client):
        revision = await client.kv.put("a", "1")
        async for change in client.kv.watch("a", from_revision=revision):
            self.assertEqual(change.entry.text, "1")
            break
        async with client.kv.watch("a") as changes:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(changes), 0.01)
            await client.kv.put("a", "2")
            self.assertEqual((await anext(changes)).entry.text, "2")

    @asynchronous
    async def test_cancelling_at_any_moment_leaves_no_lock_behind(self, client):
        async def hold(lease):
            async with client.locks.acquire("reports", lease=lease, ttl=None if lease else 3600):
                await asyncio.Future()

        async with client.leases.hold(3600) as shared:
            for turns in range(0, 400, 13):
                for lease in (shared, None):
                    holding = asyncio.create_task(hold(lease))
                    for _ in range(turns):
                        await asyncio.sleep(0)
                    holding.cancel()
                    with self.assertRaises(asyncio.CancelledError):
                        await holding
            async with client.locks.acquire("reports", ttl=3600):
                pass

    @asynchronous
    async def test_the_number_of_lock_waiters_can_exceed_the_long_poll_limit(self, client):
        gate = await client.locks.acquire("book", ttl=3600)
        readers = [asyncio.create_task(client.locks.acquire("book", shared=True, ttl=3600)) for _ in range(50)]
        while (await client.locks.get("book")).waiter_count < len(readers):
            await asyncio.sleep(0.02)
        await gate.release()
        self.assertEqual(len({lock.token for lock in await asyncio.gather(*readers)}), len(readers))

    @asynchronous
    async def test_a_handler_cancelled_at_shutdown_does_not_use_up_a_delivery_attempt(self, client):
        jobs, begun = client.queue("jobs"), asyncio.Event()

        async def handle(message):
            begun.set()
            await asyncio.Future()

        await jobs.send("endless")
        async with jobs.consume(handle, grace=0, visibility=3600):
            await begun.wait()
        self.assertEqual([message.deliveries for message in await jobs.receive()], [1])

    @asynchronous
    async def test_calls_leak_no_objects(self, client):
        def census():
            gc.collect()
            kinds = (type(thing) for thing in gc.get_objects())
            names = (kind.__name__ for kind in kinds if kind.__module__.startswith("flotilla.") or kind is asyncio.Task)
            return Counter(name for name in names if name != "Connection")  # some stay open for reuse

        await client.kv.get("a")
        before = census()
        async with client.queue("jobs").consume(lambda message: None):
            await asyncio.gather(*(endurance.call(client, f"caller-{number}", 450) for number in range(8)))
        await soon(lambda: not census() - before)

    def test_using_a_client_on_a_second_event_loop_raises(self):
        async def use_on_two_loops():
            async with flotilla.AsyncClient(node().url, self.api_key, timeout=PATIENCE) as client:
                await client.kv.get("a")
                with self.assertRaisesRegex(RuntimeError, "another event loop"):
                    await asyncio.to_thread(asyncio.run, client.kv.get("a"))

        asyncio.run(use_on_two_loops())
