"""Generates load for tests/bench with this SDK, with its peers, and with the standard library's HTTP client.

It reads one slice per line from the standard input, and writes one outcome per line to the standard output.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import http.client
import itertools
import json
import os
import queue
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any
from urllib.parse import urlsplit

import etcd3
import redis
import redis.asyncio

import flotilla

TIMEOUT = 60
PRELOAD_BYTES = 256 << 10  # per request
GROUP = "workers"
TOKEN_SECONDS, BURST = 3600, 2**32 - 1  # the buckets never run out, so each check is a durable write

Outcome = tuple[int, float]  # the operations and the seconds
Operation = Callable[[], object]

_numbers = itertools.count()


@dataclass(frozen=True)
class Slice:
    workload: str
    side: str
    callers: int
    bytes: int
    size: int
    millis: int

    @cached_property
    def name(self) -> str:
        """A name that no other slice uses."""
        return f"python-{os.getpid()}-{next(_numbers)}"

    def parts(self) -> Iterator[range]:
        """Split the items to preload into requests."""
        step = max(1, min(100, PRELOAD_BYTES // max(self.bytes, 1)))
        return (range(at, min(at + step, self.size)) for at in range(0, self.size, step))


def expect(correct: object) -> None:
    if not correct:
        raise ValueError("wrong result")


def closed_loop(load: Slice, prepare: Callable[[str], Operation]) -> Outcome:
    """Repeat an operation on each of the callers' threads. `prepare` returns the operation for a caller's key."""
    operations = [prepare(f"python/{number}") for number in range(load.callers)]
    starts: list[float] = []
    ready = threading.Barrier(load.callers, lambda: starts.append(time.perf_counter()))

    def repeat(operation: Operation) -> int:
        ready.wait()
        end, count = starts[0] + load.millis / 1000, 0
        while not count or time.perf_counter() < end:
            operation()
            count += 1
        return count

    with ThreadPoolExecutor(load.callers) as threads:
        return sum(threads.map(repeat, operations)), time.perf_counter() - starts[0]


async def closed_loop_of_tasks(
    load: Slice, value: bytes, put: Callable[[str, bytes], Awaitable[object]], get: Callable[[str], Awaitable[object]]
) -> Outcome:
    keys, reads = [f"python/{number}" for number in range(load.callers)], load.workload == "get-async"
    await asyncio.gather(*(put(key, value) for key in keys))
    start = time.perf_counter()

    async def repeat(key: str) -> int:
        end, count = start + load.millis / 1000, 0
        while not count or time.perf_counter() < end:
            expect(await get(key) == value if reads else await put(key, value))
            count += 1
        return count

    return sum(await asyncio.gather(*map(repeat, keys))), time.perf_counter() - start


def repeat_swaps(load: Slice, swap: Callable[[str, int], int]) -> Outcome:
    """`swap` writes a key if it has a revision, and returns its new revision, or else 0."""

    def prepare(key: str) -> Operation:
        key, revision = f"{load.name}/{key}", 0

        def operation() -> None:
            nonlocal revision
            expect(revision := swap(key, revision))

        return operation

    return closed_loop(load, prepare)


def repeat_changes(load: Slice, put: Operation, value: bytes, watches: list[Callable[[], bytes]]) -> Outcome:
    """Write a key, and wait until each watch has returned the value."""
    return closed_loop(load, lambda _: lambda: expect(put() and all(receive() == value for receive in watches)))


def time_wakes(load: Slice, send: Operation, starts: queue.SimpleQueue[float]) -> Outcome:
    """Add up the times from a send to the start of its handler, which reports that time in `starts`."""
    seconds = 0.0
    for _ in range(load.size):
        time.sleep(0.005)  # lets the worker become idle
        sent = time.perf_counter()
        send()
        seconds += starts.get(timeout=TIMEOUT) - sent
    return load.size, seconds


class Side:
    """Each workload is a method that takes the slice and the value to write."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()

    def run(self, load: Slice) -> Outcome:
        value = os.urandom(load.bytes)
        if load.workload.endswith("-async"):
            return self.loop.run_until_complete(self.tasks(load, value))
        workload: Callable[[Slice, bytes], Outcome] = getattr(self, load.workload)
        return workload(load, value)

    async def tasks(self, load: Slice, value: bytes) -> Outcome:
        raise NotImplementedError(load.workload)


class Flotilla(Side):
    def __init__(self) -> None:
        super().__init__()
        self.client = flotilla.Client(os.environ["FLOTILLA_API_URL"], timeout=TIMEOUT)
        self.async_client = flotilla.AsyncClient(os.environ["FLOTILLA_API_URL"], timeout=TIMEOUT)

    def get(self, load: Slice, value: bytes) -> Outcome:
        kv = self.client.kv

        def prepare(key: str) -> Operation:
            kv.put(key, value)
            return lambda: expect((entry := kv.get(key)) and entry.value == value)

        return closed_loop(load, prepare)

    def put(self, load: Slice, value: bytes) -> Outcome:
        kv = self.client.kv
        return closed_loop(load, lambda key: lambda: expect(kv.put(key, value)))

    def range(self, load: Slice, value: bytes) -> Outcome:
        kv, prefix = self.client.kv, f"{load.name}/"
        for part in load.parts():
            self.client.transaction([flotilla.txn.put(f"{prefix}{number}", value) for number in part])
        try:
            return closed_loop(
                load, lambda _: lambda: expect(sum(entry.value == value for entry in kv.range(prefix)) == load.size)
            )
        finally:
            kv.delete_range(prefix)

    def lock(self, load: Slice, value: bytes) -> Outcome:
        return closed_loop(load, lambda name: lambda: self.client.locks.acquire(name).release())

    def txn(self, load: Slice, value: bytes) -> Outcome:
        def swap(key: str, revision: int) -> int:
            unchanged = flotilla.txn.Key(key).revision == revision
            result = self.client.transaction([flotilla.txn.put(key, value)], when=[unchanged])
            return result.revision if result else 0

        return repeat_swaps(load, swap)

    def watch(self, load: Slice, value: bytes) -> Outcome:
        kv = self.client.kv
        with contextlib.ExitStack() as stack:

            def start() -> Callable[[], bytes]:
                changes = stack.enter_context(kv.watch(load.name))
                return lambda: entry.value if (entry := next(changes).entry) else b""

            watches = [start() for _ in range(load.size)]
            outcome = repeat_changes(load, lambda: kv.put(load.name, value), value, watches)
        return outcome

    def ratelimit(self, load: Slice, value: bytes) -> Outcome:
        limiter = self.client.rate_limiter(rate=1, period=TOKEN_SECONDS, burst=BURST)
        return closed_loop(load, lambda name: lambda: expect(limiter.check(name).allowed))

    def send(self, load: Slice, value: bytes) -> Outcome:
        with self._queue(load) as jobs:
            return closed_loop(load, lambda _: lambda: expect(jobs.send(value).id))

    def drain(self, load: Slice, value: bytes) -> Outcome:
        handled, done = itertools.count(1), threading.Event()

        def handle(message: flotilla.Message) -> None:
            if message.body == value and next(handled) == load.size:
                done.set()

        with self._queue(load) as jobs:
            for part in load.parts():
                jobs.send_all([value] * len(part))
            start = time.perf_counter()
            with jobs.consume(handle, concurrency=load.callers):  # leaving the block waits for the acknowledgements
                expect(done.wait(TIMEOUT))
            seconds, info = time.perf_counter() - start, jobs.info()
        expect(info.ready == info.in_flight == 0)
        return load.size, seconds

    def wake(self, load: Slice, value: bytes) -> Outcome:
        starts: queue.SimpleQueue[float] = queue.SimpleQueue()
        with self._queue(load) as jobs, jobs.consume(lambda _: starts.put(time.perf_counter()), concurrency=1):
            return time_wakes(load, lambda: jobs.send(value), starts)

    async def tasks(self, load: Slice, value: bytes) -> Outcome:
        kv = self.async_client.kv

        async def get(key: str) -> object:
            return (entry := await kv.get(key)) and entry.value

        return await closed_loop_of_tasks(load, value, kv.put, get)

    @contextlib.contextmanager
    def _queue(self, load: Slice) -> Iterator[flotilla.Queue]:
        jobs = self.client.queue(load.name)
        try:
            yield jobs
        finally:
            jobs.delete()


class Peer(Side):
    """python-etcd3 for keys and locks, and redis-py for rate limits, queues and asyncio."""

    def __init__(self) -> None:
        super().__init__()
        address = urlsplit(os.environ["ETCD_URL"])
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        self.etcd = etcd3.client(address.hostname, address.port, grpc_options=options)
        self.redis = redis.from_url(os.environ["REDIS_URL"])
        self.async_redis = redis.asyncio.from_url(os.environ["REDIS_URL"])

    def get(self, load: Slice, value: bytes) -> Outcome:
        def prepare(key: str) -> Operation:
            self.etcd.put(key, value)
            return lambda: expect(self.etcd.get(key)[0] == value)

        return closed_loop(load, prepare)

    def put(self, load: Slice, value: bytes) -> Outcome:
        return closed_loop(load, lambda key: lambda: expect(self.etcd.put(key, value).header.revision))

    def range(self, load: Slice, value: bytes) -> Outcome:
        etcd, prefix = self.etcd, f"{load.name}/"
        for part in load.parts():
            etcd.transaction([], [etcd.transactions.put(f"{prefix}{number}", value) for number in part], [])
        try:
            return closed_loop(
                load, lambda _: lambda: expect(sum(got == value for got, _ in etcd.get_prefix(prefix)) == load.size)
            )
        finally:
            etcd.delete_prefix(prefix)

    def lock(self, load: Slice, value: bytes) -> Outcome:
        def prepare(name: str) -> Operation:
            lock = self.etcd.lock(name)
            return lambda: expect(lock.acquire() and lock.release())

        return closed_loop(load, prepare)

    def txn(self, load: Slice, value: bytes) -> Outcome:
        steps = self.etcd.transactions

        def swap(key: str, revision: int) -> int:
            succeeded, results = self.etcd.transaction([steps.mod(key) == revision], [steps.put(key, value)], [])
            return int(results[0].response_put.header.revision) if succeeded else 0

        return repeat_swaps(load, swap)

    def watch(self, load: Slice, value: bytes) -> Outcome:
        etcd = self.etcd
        with contextlib.ExitStack() as stack:

            def start() -> Callable[[], bytes]:
                events, cancel = etcd.watch(load.name)
                stack.callback(cancel)
                return lambda: bytes(next(events).value)

            watches = [start() for _ in range(load.size)]
            outcome = repeat_changes(load, lambda: etcd.put(load.name, value), value, watches)
        return outcome

    def ratelimit(self, load: Slice, value: bytes) -> Outcome:
        take = self.redis.register_script(os.environ["BUCKET_LUA"])
        return closed_loop(load, lambda name: lambda: expect(take([f"limit/{name}"], [TOKEN_SECONDS * 1000, BURST])[0]))

    def send(self, load: Slice, value: bytes) -> Outcome:
        with self._stream(load) as stream:
            return closed_loop(load, lambda _: lambda: expect(self.redis.xadd(stream, {"body": value})))

    def drain(self, load: Slice, value: bytes) -> Outcome:
        def work(consumer: int) -> int:
            count = 0
            while self._take(load.name, consumer, None, lambda body: expect(body == value)):
                count += 1
            return count

        with self._stream(load) as stream, ThreadPoolExecutor(load.callers) as threads:
            for part in load.parts():
                pipeline = self.redis.pipeline(transaction=False)
                for _ in part:
                    pipeline.xadd(stream, {"body": value})
                pipeline.execute()
            start = time.perf_counter()
            expect(sum(threads.map(work, range(load.callers))) == load.size)
            return load.size, time.perf_counter() - start

    def wake(self, load: Slice, value: bytes) -> Outcome:
        starts: queue.SimpleQueue[float] = queue.SimpleQueue()

        def work() -> None:
            for _ in range(load.size):
                expect(self._take(load.name, 0, TIMEOUT * 1000, lambda _: starts.put(time.perf_counter())))

        with self._stream(load) as stream, ThreadPoolExecutor(1) as threads:
            working = threads.submit(work)
            outcome = time_wakes(load, lambda: self.redis.xadd(stream, {"body": value}), starts)
            working.result()
        return outcome

    async def tasks(self, load: Slice, value: bytes) -> Outcome:
        return await closed_loop_of_tasks(load, value, self.async_redis.set, self.async_redis.get)

    def _take(self, stream: str, consumer: int, block: int | None, handle: Callable[[bytes], object]) -> bool:
        """Handle and acknowledge one message. Return False if there is none."""
        for _, messages in self.redis.xreadgroup(GROUP, str(consumer), {stream: ">"}, count=1, block=block):
            for id, fields in messages:
                handle(fields[b"body"])
                expect(self.redis.xack(stream, GROUP, id))
                return True
        return False

    @contextlib.contextmanager
    def _stream(self, load: Slice) -> Iterator[str]:
        self.redis.xgroup_create(load.name, GROUP, mkstream=True)
        try:
            yield load.name
        finally:
            self.redis.delete(load.name)


class Bare(Side):
    """http.client, with a connection for each caller, and without retries or request IDs."""

    def __init__(self) -> None:
        super().__init__()
        self.headers = {"authorization": f"Bearer {os.environ['FLOTILLA_API_KEY']}", "content-type": "application/json"}
        self.connections = contextlib.ExitStack()

    def run(self, load: Slice) -> Outcome:
        try:
            return super().run(load)
        finally:
            self.connections.close()

    def get(self, load: Slice, value: bytes) -> Outcome:
        def prepare(key: str) -> Operation:
            call, request = self._connect(), {"key": _text(key.encode())}
            call("KVService/Put", {**request, "value": _text(value)})
            return lambda: expect(base64.b64decode(call("KVService/Get", request)["kv"]["value"]) == value)

        return closed_loop(load, prepare)

    def put(self, load: Slice, value: bytes) -> Outcome:
        def prepare(key: str) -> Operation:
            call = self._connect()
            return lambda: call("KVService/Put", {"key": _text(key.encode()), "value": _text(value)})["revision"]

        return closed_loop(load, prepare)

    def send(self, load: Slice, value: bytes) -> Outcome:
        def prepare(_: str) -> Operation:
            call, rpc, name = self._connect(), "QueueService/SendMessages", load.name
            return lambda: call(rpc, {"queue": name, "messages": [{"body": _text(value)}]})["results"][0]["id"]

        outcome = closed_loop(load, prepare)
        self._connect()("QueueService/PurgeQueue", {"queue": load.name, "remove": True})
        return outcome

    def ratelimit(self, load: Slice, value: bytes) -> Outcome:
        def prepare(name: str) -> Operation:
            call, limit = self._connect(), {"name": name, "rate": 1, "period": f"{TOKEN_SECONDS}s", "burst": BURST}
            return lambda: expect(call("RateLimitService/CheckRateLimit", {"limit": limit})["result"]["allowed"])

        return closed_loop(load, prepare)

    def drain(self, load: Slice, value: bytes) -> Outcome:
        """Handle 100 messages at a time on one thread, whatever the concurrency."""
        call, count = self._connect(), 0
        for part in load.parts():
            call("QueueService/SendMessages", {"queue": load.name, "messages": [{"body": _text(value)}] * len(part)})
        start = time.perf_counter()
        while count < load.size:
            count += _take(call, load.name, 100, lambda body: expect(body == value))
        return load.size, time.perf_counter() - start

    def wake(self, load: Slice, value: bytes) -> Outcome:
        starts: queue.SimpleQueue[float] = queue.SimpleQueue()
        receive, send = self._connect(), self._connect()

        def work() -> None:
            for _ in range(load.size):
                _take(receive, load.name, 1, lambda _: starts.put(time.perf_counter()))

        with ThreadPoolExecutor(1) as threads:
            working, request = threads.submit(work), {"queue": load.name, "messages": [{"body": _text(value)}]}
            outcome = time_wakes(load, lambda: send("QueueService/SendMessages", request), starts)
            working.result()
        return outcome

    async def tasks(self, load: Slice, value: bytes) -> Outcome:
        """Write the requests by hand, because the standard library has no HTTP client for asyncio."""
        url = urlsplit(os.environ["FLOTILLA_API_URL"])
        idle = [await asyncio.open_connection(url.hostname, url.port) for _ in range(load.callers)]
        headers = f"host: {url.netloc}\r\nauthorization: {self.headers['authorization']}\r\n"

        async def call(method: str, key: str, body: bytes = b"") -> bytes:
            reader, writer = idle.pop()
            request = f"{method} /v1/kv/{key} HTTP/1.1\r\n{headers}content-length: {len(body)}\r\n\r\n"
            writer.write(request.encode() + body)
            head = await reader.readuntil(b"\r\n\r\n")
            expect(head.startswith(b"HTTP/1.1 20"))
            content = await reader.readexactly(int(head.partition(b"Content-Length:")[2].partition(b"\r")[0] or 0))
            idle.append((reader, writer))
            return content if method == "GET" else head

        try:
            return await closed_loop_of_tasks(load, value, partial(call, "PUT"), partial(call, "GET"))
        finally:
            for _, writer in idle:
                writer.close()

    def _connect(self) -> Callable[[str, dict[str, Any]], Any]:
        connection = http.client.HTTPConnection(urlsplit(os.environ["FLOTILLA_API_URL"]).netloc)
        self.connections.callback(connection.close)
        connection.connect()

        def call(rpc: str, request: dict[str, Any]) -> Any:
            connection.request("POST", f"/flotilla.v1.{rpc}", json.dumps(request).encode(), self.headers)
            response = connection.getresponse()
            expect(response.status == 200)
            return json.loads(response.read())

        return call


def _take(call: Callable[[str, dict[str, Any]], Any], name: str, limit: int, handle: Callable[[bytes], object]) -> int:
    """Wait for messages, then handle and acknowledge them. Return their number."""
    messages = call("QueueService/ReceiveMessages", {"queue": name, "limit": limit, "wait": f"{TIMEOUT}s"})["messages"]
    for message in messages:
        handle(base64.b64decode(message["body"]))
    call("QueueService/AckMessages", {"queue": name, "receipts": [message["receipt"] for message in messages]})
    return len(messages)


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def main() -> None:
    sides = {"flotilla": Flotilla(), "peer": Peer(), "bare": Bare()}
    for line in sys.stdin:
        try:
            load = Slice(**json.loads(line))
            operations, seconds = sides[load.side].run(load)
        except Exception as error:
            print(json.dumps({"error": repr(error)}), flush=True)
        else:
            print(json.dumps({"operations": operations, "seconds": seconds}), flush=True)


if __name__ == "__main__":
    main()
