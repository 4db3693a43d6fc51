"""Checks the client for leaks over many calls of all kinds: `python -m tests.endurance 1000000`.

Half of the calls use the blocking client from threads, and half use the asyncio client from tasks.
"""

import asyncio
import gc
import itertools
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import flotilla
from flotilla import txn

from .rig import NAMESPACE, PATIENCE, node
from .test_scenarios import done

PARTS = 10
CALLERS = 32
# Tolerance for normal variation, such as idle connections. Leaking one memory block per 50 calls would exceed it.
BLOCKS_SPARE, FILES_SPARE = 15_000, 2 * CALLERS


async def one_round(client, name, number):
    """Make one round of key, queue and lock calls, and return the number of calls."""
    kv, queue = client.kv, client.queue("jobs")
    for _ in range(6):
        await done(kv.put(name, "x" * 100))
        await done(kv.get(name))
        await done(kv.get("missing"))
    try:
        await done(kv.put(name, "", if_absent=True))
    except flotilla.ConflictError:
        pass
    await done(client.transaction([txn.add(name + "/count")], when=[txn.Key(name).exists]))
    await done(queue.send(name))
    if number % 20:
        return 21
    lock = await done(client.locks.acquire(name, ttl=PATIENCE))
    stream = await done(kv.watch(name))
    await done(kv.put(name, "y", fence=lock.fence))
    await done(stream.poll(PATIENCE))
    await done(stream.close())
    await done(lock.release())
    return 27


async def call(client, name, count):
    made = 0
    for number in itertools.count(1):
        if made >= count:
            return made
        made += await one_round(client, name, number)


def finish(coroutine):
    """Run a coroutine that never suspends, such as one that uses the blocking client."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value


def usage():
    gc.collect()
    with open("/proc/self/statm") as statm:
        resident = int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    return sys.getallocatedblocks(), len(os.listdir("/proc/self/fd")), threading.active_count(), resident >> 10


async def endure(calls):
    options = {"api_key": node().new_tenant(), "namespace": NAMESPACE, "timeout": PATIENCE}
    share = calls / PARTS / CALLERS / 2
    names = [f"caller-{number}" for number in range(CALLERS)]
    made, began, samples = 0, time.monotonic(), []
    print("   calls  seconds  blocks  files  threads  resident KiB")
    async with flotilla.AsyncClient(node().url, **options) as modern:
        with flotilla.Client(node().url, **options) as blocking, ThreadPoolExecutor(CALLERS) as pool:
            for _ in range(PARTS):
                with blocking.queue("jobs").consume(lambda message: None):
                    made += sum(pool.map(lambda name: finish(call(blocking, name, share)), names))
                async with modern.queue("jobs").consume(lambda message: None):
                    made += sum(await asyncio.gather(*(call(modern, name, share) for name in names)))
                samples.append(usage())
                row = made, time.monotonic() - began, *samples[-1]
                print("{:8} {:8.0f} {:7} {:6} {:8} {:13}".format(*row), flush=True)
    (blocks, files, threads, _), last = samples[1], samples[-1]
    if last[0] > blocks + BLOCKS_SPARE or last[1] > files + FILES_SPARE or last[2] > threads + 10:
        sys.exit("the client leaks memory, file descriptors or threads")


if __name__ == "__main__":
    asyncio.run(endure(int(sys.argv[1])))
