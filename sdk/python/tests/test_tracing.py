"""Trace context in calls and messages."""

import asyncio
import contextlib
import contextvars
import queue
import re

import flotilla
from flotilla import txn

from .rig import PATIENCE, Case
from .test_push import SECRET, signed

current = contextvars.ContextVar("trace", default=None)


def parent(number):
    return f"00-{number:032x}-00f067aa0ba902b7-01"


@contextlib.contextmanager
def trace(value):
    token = current.set(value)
    try:
        yield
    finally:
        current.reset(token)


def inject(carrier):
    if current.get():
        carrier.update(traceparent=current.get(), baggage="team=a")


TRACING = flotilla.Tracing(inject=inject, extract=lambda attributes: trace(attributes.get("traceparent")))


class Tracing(Case):
    def setUp(self):
        super().setUp()
        self.line = self.relay()
        self.line.recorded = bytearray()

    def run_async(self, test):
        async def run():
            options = {"namespace": self.namespace, "timeout": PATIENCE, "tracing": TRACING}
            async with flotilla.AsyncClient(self.line.url, self.api_key, **options) as client:
                await test(client)

        asyncio.run(asyncio.wait_for(run(), PATIENCE))

    def headers(self, method):
        """Return the traceparent header of each request for a method, or None."""
        heads = re.findall(rf"/{method} HTTP/1.1\r\n(.*?)\r\n\r\n", self.line.recorded.decode("latin-1"), re.DOTALL)
        return [dict(line.split(": ", 1) for line in head.split("\r\n")).get("traceparent") for head in heads]

    def test_calls_retries_and_waits_carry_the_trace_of_their_caller(self):
        client = self.connect(self.line.url, tracing=TRACING)
        with trace(parent(1)):
            self.line.lose_answer_to = b"KVService/Put"
            client.kv.put("a", "")
            with self.refused(flotilla.NotFoundError, "JOB_NOT_FOUND"):
                client.queue("empty").wait_job(1)
        client.kv.get("a")
        self.assertGreater(len(self.headers("Put")), 1)
        sent = [set(self.headers(method)) for method in ("Put", "Get")]
        self.assertEqual(sent, [{parent(1)}, {None}])
        self.assertIn(f'"traceParent":"{parent(1)}"}}]}}'.encode(), self.line.recorded)
        self.assertNotIn(b"baggage", self.line.recorded)

    def test_each_call_in_a_batch_has_its_own_trace_and_lease_renewals_are_not_traced(self):
        async def test(client):
            async def traced(number, call):
                with trace(parent(number)):
                    return await call

            await asyncio.gather(traced(1, client.kv.put("a", "")), traced(2, client.kv.add("b")))
            with trace(parent(3)):
                lease = await client.leases.hold(3600)
                await client.leases.revoke(lease.id)
                lease._due()  # renew the lease now instead of waiting for the timer
            await lease.wait_lost()

        self.run_async(test)
        batched = re.findall(r'"traceParent":"(.*?)","(\w+)"', self.line.recorded.decode())
        self.assertEqual(batched, [(parent(1), "put"), (parent(2), "call")])
        self.assertEqual((self.headers("Batch"), self.headers("Put"), self.headers("KeepAlive")), ([None], [], [None]))

    def test_a_handler_continues_the_trace_of_the_sender(self):
        client, seen, attributes = self.connect(tracing=TRACING), queue.Queue(), {"own": "1"}
        mails, reused = client.queue("mails"), txn.send("mails", "txn")
        with trace(parent(1)):
            mails.send("send", attributes=attributes)
            client.transaction([reused])
        client.transaction([reused])
        self.assertEqual(mails.peek()[0].attributes, {"own": "1", "traceparent": parent(1), "baggage": "team=a"})
        self.assertEqual(attributes, {"own": "1"})
        with mails.consume(lambda message: seen.put((message.text, current.get())), concurrency=1):
            handled = [seen.get(timeout=PATIENCE) for _ in range(3)]
        self.assertEqual(handled, [("send", parent(1)), ("txn", parent(1)), ("txn", None)])

    def test_an_asyncio_handler_propagates_the_trace(self):
        async def test(client):
            async def forward(message):
                await client.queue("second").send(message.body)

            async with client.queue("first").consume(forward):
                with trace(parent(1)):
                    await client.queue("first").send("a")
                [message] = await client.queue("second").receive(wait=PATIENCE)
            self.assertEqual(message.attributes["traceparent"], parent(1))

        self.run_async(test)

    def test_a_push_handler_runs_in_the_extracted_trace_context(self):
        seen, tracing = [], flotilla.Tracing(extract=lambda attributes: trace(attributes["kind"]))
        handler = flotilla.PushHandler(lambda _: seen.append(current.get()), secret=SECRET, tracing=tracing)
        handler.respond(*signed())
        asyncio.run(handler.respond_with(lambda body, status, headers: status, *signed()))
        self.assertEqual((seen, current.get()), (["welcome"] * 2, None))

    def test_a_faulty_propagator_does_not_fail_calls(self):
        with trace("two\r\nlines"):
            self.connect(self.line.url, tracing=TRACING).kv.get("a")
        with self.assertLogs("flotilla"):
            self.connect(self.line.url, tracing=flotilla.Tracing(inject=lambda carrier: carrier["none"])).kv.get("a")
        self.assertEqual(set(self.headers("Get")), {None})
