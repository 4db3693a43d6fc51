"""Runs the Python examples in docs/use. A comment after a print call states its expected output."""

import contextlib
import io
import re
from collections.abc import Callable
from typing import Any
from unittest import mock

from flotilla._calls import Caller

from .rig import ROOT, Case, eventually

PAGES = ROOT / "docs" / "use"


def examples(page):
    return re.findall(r"```python\n(.*?)```", page.read_text(encoding="utf-8"), re.DOTALL)


class Manual(Case):
    def setUp(self):
        super().setUp()
        self.globals = {"client": self.client}

    def run_page(self, name, **functions):
        """Run a page's examples in order, with the application functions that they call."""
        page = PAGES / f"{name}.md"
        self.globals.update(functions)
        self.assertTrue(examples(page), f"{page} has no Python examples")
        for example in examples(page):
            with contextlib.redirect_stdout(io.StringIO()) as output:
                exec(compile(example, f"<example in {page.name}>", "exec"), self.globals)
            self.assertEqual(output.getvalue().splitlines(), re.findall(r"print\(.*  # (.*)", example), example)

    def use_free_plan(self) -> None:
        """Switch to a tenant limited to one lease, to show that keys with a TTL do not count toward leases_max."""
        self.client = self.globals["client"] = self.connect(api_key=self.node.new_tenant("free", leases_max=1))

    def in_one_call(self, function: Callable[..., Any], *args: object) -> Any:
        with mock.patch.object(Caller, "call", autospec=True, side_effect=Caller.call) as calls:
            result = function(*args)
        self.assertEqual(calls.call_count, 1)
        return result

    def test_every_page_with_examples_has_a_test(self):
        names = [page.stem.replace("-", "_") for page in PAGES.glob("*.md") if examples(page)]
        untested = [name for name in names if not hasattr(self, f"test_{name}")]
        self.assertEqual(untested, [])

    def test_config(self):
        self.client.configs.publish("limits", "orders_max: 1000", content_type="yaml")
        self.run_page("config")

    def test_incidents(self) -> None:
        self.run_page("incidents")

    def test_jobs(self) -> None:
        self.run_page("jobs")

    def test_keys(self):
        self.use_free_plan()
        self.client.kv.put("stock/7", "12")
        self.run_page("keys")
        self.assertEqual(self.client.kv.get("stock/7").text, "11")
        self.assertEqual(self.client.kv.get("carts/eve").json(), {"items": ["tea"]})
        sign_in, current_user, accept = (self.globals[name] for name in ("sign_in", "current_user", "accept"))
        for user in "eve", "bob", "ann":
            self.assertEqual(self.in_one_call(current_user, self.in_one_call(sign_in, user)), user)
            self.assertEqual([self.in_one_call(accept, user) for _ in range(2)], ["accepted", "already accepted"])
        self.assertIsNone(current_user("unknown"))
        self.client.locks.acquire("reports", wait=0).release()

    def test_rate_limits(self) -> None:
        self.use_free_plan()
        self.run_page("rate-limits")
        app, start_response = mock.Mock(return_value=[b"hello"]), mock.Mock()
        limited = self.globals["rate_limit"](app, lambda environ: environ["REMOTE_USER"])
        while self.in_one_call(limited, {"REMOTE_USER": "eve"}, start_response) == [b"hello"]:
            self.assertLess(app.call_count, 20)
        self.assertGreaterEqual(app.call_count, 10)
        status, headers = start_response.call_args.args
        self.assertEqual(status, "429 Too Many Requests")
        self.assertIn(int(dict(headers)["Retry-After"]), range(1, 37))
        self.assertEqual(limited({"REMOTE_USER": "bob"}, start_response), [b"hello"])
        self.client.close()
        with self.assertLogs():
            self.assertEqual(limited({"REMOTE_USER": "bob"}, start_response), [b"try again later"])

    def test_locks(self):
        self.run_page("locks", make_report=lambda: "done", schedule_next=lambda fence: False)
        self.assertEqual(self.client.kv.get("reports/today").text, "done")
        self.assertIsNone(self.client.locks.get("reports"))

    def test_queues(self):
        mailed = []

        def mail(text):
            mailed.append(text)
            # This handler can run before the example has assigned its `consumer` variable, so wait for the variable.
            eventually(lambda: self.globals.get("consumer")).stop()

        self.client.queue("mails").send("hello")
        self.run_page("queues", mail=mail)
        self.assertEqual(mailed, ["hello"])

    def test_schedules(self):
        self.run_page("schedules")
        self.assertEqual(self.client.schedules.get("nightly").cron, "30 2 * * *")

    def test_triggers(self):
        self.run_page("triggers")
        self.assertEqual(self.client.triggers.get("index").queue, "reindex")

    def test_services(self):
        served = []
        with self.client.registry.register("billing", "10.0.0.9", 8080):
            self.run_page("services", serve=lambda: served.extend(self.client.registry.resolve("orders")))
        self.assertEqual([instance.health for instance in served], ["warning"])
        self.assertEqual(self.client.registry.resolve("orders"), [])

    def test_workgroups(self):
        def next_batch(number):
            if self.client.kv.count("done/"):
                eventually(lambda: self.globals.get("worker")).stop()
            return "indexed"

        self.run_page("workgroups", next_batch=next_batch)
        self.assertEqual({entry.text for entry in self.client.kv.range("done/")}, {"indexed"})

    def test_transactions(self):
        self.client.queue("to-ship").send("7")
        self.run_page("transactions")
        self.assertEqual(self.client.kv.get("orders/7").text, "shipped")
        self.assertEqual([message.text for message in self.client.queue("mails").receive()], ["7"])
