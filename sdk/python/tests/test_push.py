"""Push handlers, push targets, typed jobs and the serverless mode."""

import asyncio
import base64
import hmac
import io
import json
import socket
import sys
import threading
import time
import types
import unittest
from dataclasses import dataclass
from unittest import mock
from wsgiref.simple_server import WSGIRequestHandler, make_server

import httpx

import flotilla
from flotilla import txn

from .rig import PATIENCE, Case, eventually

KEY = b"a key that only tests use"
SECRET = "whsec_" + base64.b64encode(KEY).decode()


@dataclass
class Welcome:
    address: str


welcome = flotilla.JobKind("welcome", Welcome)


def signed(args='{"address": "ada", "newer": 1}', age=0):
    envelope = {"type": "message", "namespace": "n", "queue": "q", "message_id": "1", "attempt": 1, "receipt": "r"}
    envelope |= {"sent_at": "2026-01-01T00:00:00Z", "attributes": {"kind": "welcome"}, "encoding": "base64"}
    body = json.dumps({**envelope, "body": base64.b64encode(args.encode()).decode()})
    timestamp = str(int(time.time() - age))
    signature = base64.b64encode(hmac.digest(KEY, f"msg_1.{timestamp}.{body}".encode(), "sha256")).decode()
    return {"Webhook-Id": "msg_1", "Webhook-Timestamp": timestamp, "Webhook-Signature": f"v1,a v1,{signature}"}, body


def handler_for(function):
    jobs = flotilla.Jobs()
    jobs.handler(welcome)(function)
    return flotilla.PushHandler(jobs.handle, secret=SECRET)


def as_response(body, status, headers):
    return flotilla.PushResponse(body, status, headers)


class Handlers(unittest.TestCase):
    def test_a_disconnect_stops_an_asgi_handler(self):
        started, stopped = threading.Event(), threading.Event()

        def blocking(_, message):
            started.set()
            eventually(lambda: message.cancelled)
            stopped.set()

        async def suspended(*_):
            started.set()
            try:
                await asyncio.Future()
            except asyncio.CancelledError:
                stopped.set()

        async def request(function):
            headers, body = signed()
            events, sent = [{"type": "http.disconnect"}, {"type": "http.request", "body": body.encode()}], []

            async def receive():
                if len(events) == 1:
                    await asyncio.to_thread(started.wait, PATIENCE)
                return events.pop()

            async def send(event):
                sent.append(event)

            encoded = [(name.encode(), value.encode()) for name, value in headers.items()]
            await handler_for(function)({"type": "http", "method": "POST", "headers": encoded}, receive, send)
            return sent[0]["status"]

        for function in blocking, suspended:
            started.clear()
            stopped.clear()
            self.assertEqual(asyncio.run(asyncio.wait_for(request(function), PATIENCE)), 500)
            self.assertTrue(stopped.wait(PATIENCE))

    @unittest.skipUnless(sys.platform == "linux", "only Linux reports a disconnect without a read")
    def test_a_wsgi_handler_sees_a_disconnect(self):
        (headers, body), (near, far), seen = signed(), socket.socketpair(), []

        def handle(_, message):
            seen.append(message.cancelled)
            far.close()
            seen.append(message.cancelled)

        environ = {"HTTP_" + name.upper(): value for name, value in headers.items()}
        environ |= {"REQUEST_METHOD": "POST", "CONTENT_LENGTH": len(body), "wsgi.input": io.BytesIO(body.encode())}
        with near, far:
            handler_for(handle).wsgi({**environ, "gunicorn.socket": near}, lambda status, _: seen.append(status[:3]))
        self.assertEqual(seen, [False, True, "500"])

    def test_handler_exceptions_are_converted_to_http_responses(self):
        with self.assertLogs("flotilla"):
            for error, status, name, value in [
                (None, 204, "Flotilla-Defer-Ack", None),
                (ValueError(), 500, "Flotilla-No-Retry", None),
                (flotilla.PermanentError(), 422, "Flotilla-No-Retry", "true"),
                (flotilla.RetryAfter(1.5), 500, "Retry-After", "2"),
                (flotilla.DeferAck(60), 202, "Flotilla-Defer-Ack", "60"),
            ]:
                response = handler_for(mock.Mock(side_effect=error)).respond(*signed())
                self.assertEqual((response.status, response.headers.get(name)), (status, value))
            self.assertEqual(handler_for(mock.Mock()).respond(*signed("{}")).status, 422)
            self.assertIn("use ASGI", handler_for(mock.AsyncMock()).respond(*signed()).body)

    def test_a_job_is_not_acknowledged_if_its_handler_returns_an_http_error(self):
        with self.assertLogs("flotilla"):
            for returned, headers, status, name, value in [
                (200, {}, 204, "Flotilla-Defer-Ack", None),
                (410, {}, 500, "Flotilla-No-Retry", None),
                (429, {"Retry-After": "7"}, 500, "Retry-After", "7"),
                (400, {"Flotilla-No-Retry": "true"}, 422, "Flotilla-No-Retry", "true"),
                (202, {"Flotilla-Defer-Ack": "60"}, 202, "Flotilla-Defer-Ack", "60"),
            ]:
                for result in [httpx.Response(returned, headers=headers), {"statusCode": returned, "headers": headers}]:
                    blocking = handler_for(mock.Mock(return_value=result)).respond(*signed())
                    awaited = handler_for(mock.AsyncMock(return_value=result)).respond_with(as_response, *signed())
                    for response in [blocking, asyncio.run(awaited)]:
                        self.assertEqual((response.status, response.headers.get(name)), (status, value))

    def test_a_job_is_not_acknowledged_if_its_handler_returns_an_error_tuple_or_a_stream(self):
        streamed = types.SimpleNamespace(status_code=200, body_iterator=iter([]))
        with self.assertLogs("flotilla"):
            for result in [("no", 500), ({}, 404, {}), flotilla.PushResponse("", 500, {}), (x for x in ""), streamed]:
                self.assertEqual(handler_for(mock.Mock(return_value=result)).respond(*signed()).status, 500, result)
        for result in [("fine", 200), ("a row", 450), ("a row", 500, 1)]:
            self.assertEqual(handler_for(mock.Mock(return_value=result)).respond(*signed()).status, 204, result)

    def test_blocking_jobs_are_not_limited_by_the_default_thread_pool(self):
        everyone = threading.Barrier(50, timeout=PATIENCE)  # asyncio's default executor has at most 32 threads
        handler = handler_for(lambda *_: everyone.wait())

        async def run_all():
            return await asyncio.gather(*(handler.respond_with(as_response, *signed()) for _ in range(50)))

        self.assertEqual({response.status for response in asyncio.run(run_all())}, {204})

    def test_the_aws_lambda_handler_runs_all_async_jobs_on_one_event_loop(self):
        loops = []

        async def job(*_):
            loops.append(asyncio.get_running_loop())

        handler, (headers, body) = handler_for(job).aws_lambda, signed()
        self.assertEqual([handler({"headers": headers, "body": body})["statusCode"] for _ in range(2)], [204, 204])
        self.assertIs(loops[0], loops[1])

    def test_bad_requests_and_secrets_are_rejected(self):
        headers, body = signed()
        garbled = [({**headers, name: "²\udc80"}, body) for name in headers]
        for request in [signed(age=600), signed(age=-600), (headers, body + " "), ({}, ""), *garbled]:
            self.assertEqual(handler_for(mock.Mock()).respond(*request).status, 401)
        self.assertEqual(handler_for(mock.Mock()).respond(headers, bytes(5 << 20)).status, 413)
        for secret in [None, "", [], [None], SECRET.encode(), "whsec_"]:
            self.assertRaises(flotilla.InvalidError, flotilla.PushVerifier, secret)

    def test_a_secret_may_have_a_byte_order_mark_and_a_crlf_line_ending(self):
        self.assertEqual(flotilla.PushVerifier(f"\ufeff{SECRET}\r\n").verify(*signed()).id, 1)

    def test_aws_lambda_events_are_verified_and_handled(self):
        handler = handler_for(mock.Mock(side_effect=[None, flotilla.RetryAfter(2)])).aws_lambda
        headers, body = signed()
        self.assertEqual(handler({"headers": headers, "body": body}, None)["statusCode"], 204)
        encoded = base64.b64encode(body.encode()).decode()
        result = handler({"headers": headers, "body": encoded, "isBase64Encoded": True}, None)
        self.assertEqual((result["statusCode"], result["headers"]["Retry-After"]), (500, "2"))
        self.assertEqual(handler({"headers": None, "body": None}, None)["statusCode"], 401)

    def test_asgi_runs_sync_and_async_handlers(self):
        async def post(app):
            headers, body = signed()
            async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
                return (await client.post("http://receiver.test", headers=headers, content=body)).status_code

        blocking, coroutine = mock.Mock(), mock.AsyncMock()
        self.assertEqual([asyncio.run(post(handler_for(function))) for function in (blocking, coroutine)], [204, 204])
        blocking.assert_called_once_with(Welcome("ada"), mock.ANY)
        coroutine.assert_awaited_once_with(Welcome("ada"), mock.ANY)

    def test_an_already_consumed_request_body_is_reported_as_an_error(self):
        app, send = handler_for(mock.Mock()), mock.AsyncMock()
        environ = {"REQUEST_METHOD": "POST", "CONTENT_LENGTH": "9", "HTTP_WEBHOOK_ID": "a", "wsgi.input": io.BytesIO()}
        self.assertIn(b"already consumed", app.wsgi(environ, mock.Mock())[0])
        with mock.patch("flotilla._push_handler._BODY_SECONDS", 0):
            asyncio.run(app({"type": "http", "method": "POST", "headers": []}, asyncio.Future, send))
        self.assertIn(b"already consumed", send.call_args.args[0]["body"])


class Quiet(WSGIRequestHandler):
    def log_message(self, *_):
        pass


class Targets(Case):
    def serve(self, function):
        server = make_server("127.0.0.1", 0, handler_for(function).wsgi, handler_class=Quiet)
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def test_a_pushed_job_can_be_acknowledged_later_by_receipt_or_in_a_transaction(self):
        function, queue = mock.Mock(side_effect=flotilla.DeferAck(600)), self.client.queue("q")
        self.client.push_targets.set("q", self.serve(function), signing_secret=SECRET)
        self.client.schedules.put("hourly", "q", welcome(Welcome("ada")), every=3600)
        self.client.schedules.run("hourly")
        queue.send(welcome(Welcome("bob")))
        eventually(lambda: [a.outcome for a in self.client.push_targets.get("q").attempts] == ["deferred"] * 2)
        messages = {call.args[0].address: call.args[1] for call in function.call_args_list}
        self.assertEqual((messages["ada"].schedule, queue.info().in_flight), ("hourly", 2))
        self.client.transaction([txn.put("done", "ada"), txn.ack(messages["ada"])])
        queue.received(messages["bob"].receipt).ack()
        self.assertEqual(queue.info().in_flight, 0)

    def test_a_push_target_can_be_set_tested_paused_and_deleted(self):
        targets = self.client.push_targets
        self.assertRegex(targets.set("q", self.serve(self.fail), timeout=50, secret_headers={"Key": "a"}), "^whsec_")
        self.assertEqual(targets.test("q").status, 401)
        targets.rotate_secret("q", signing_secret=SECRET)
        self.assertEqual(targets.test("q").outcome, "acknowledged")
        targets.pause("q")
        [target] = targets.scan()
        self.assertEqual((target.state, target.timeout.seconds, target.secret_header_names), ("paused", 50, ["Key"]))
        targets.resume("q")
        self.assertEqual(targets.get("q").state, "active")
        self.assertTrue(targets.delete("q"))
        self.assertIsNone(targets.get("q"))


class Serverless(Case):
    def test_serverless_calls_leave_no_timer_or_task_behind(self):
        async def invocation():
            key = mock.Mock(return_value=self.api_key)
            async with flotilla.AsyncClient(self.node.url, key, timeout=PATIENCE, serverless=True) as client:
                async with client.locks.acquire("l") as lock:
                    await client.kv.put("a", "1", fence=lock.fence)
                key.return_value = "wrong"
                with self.assertRaises(flotilla.AccessError):
                    await client.kv.get("a")
                for _ in range(100):  # yield to the event loop so that cancelled tasks can finish
                    await asyncio.sleep(0)
                self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})
                self.assertEqual([t for t in asyncio.get_running_loop()._scheduled if not t.cancelled()], [])

        asyncio.run(invocation())
