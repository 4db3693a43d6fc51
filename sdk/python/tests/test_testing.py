"""The helper that applications use to start a node in their tests."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import TestCase, mock

from flotilla import ApiKeyLimits, Client
from flotilla.testing import DevNode

from .rig import PATIENCE, PROGRAM, eventually


class Nodes(TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory(prefix="flotilla-python-")
        self.addCleanup(directory.cleanup)
        self.directory = directory.name
        variables = {"FLOTILLA_PROGRAM": PROGRAM, "FLOTILLA_NODES": "invalid", "XDG_CONFIG_HOME": self.directory}
        for patch in (mock.patch("tempfile.tempdir", self.directory), mock.patch.dict(os.environ, variables)):
            patch.start()
            self.addCleanup(patch.stop)

    def test_a_dev_node_enforces_api_key_limits_and_the_client_logs_throttling_once(self):
        with DevNode(plan="free", flags=["--data-shards", "1"]) as node, node.client() as admin:
            tenant = admin.with_timeout(PATIENCE).tenant
            key = tenant.create_api_key(limits=ApiKeyLimits(connections_max=5))
            self.assertIn(ApiKeyLimits(connections_max=5), [one.limits for one in tenant.api_keys()])
            tenant.set_api_key_limits(key.id, ApiKeyLimits(requests_per_second=3))
            self.assertIn(ApiKeyLimits(requests_per_second=3), [one.limits for one in tenant.api_keys()])
            with Client(node.url, api_key=key.secret) as client, self.assertLogs("flotilla", "WARNING") as logs:
                while sum(quota.rejected for quota in tenant.quota_usage().quotas) < 2:
                    client.with_timeout(PATIENCE).tenant.who_am_i()
            self.assertEqual(len(logs.output), 1)
            self.assertIn("api_key_requests_per_second", logs.output[0])
            self.assertIn(("connections_max", 100), [(one.limit, one.max) for one in tenant.quota_usage().quotas])

    def test_each_test_gets_an_empty_namespace_and_nothing_is_left_behind(self):
        with DevNode(flags=["--data-shards", "1"]) as node:
            for _ in range(2):
                with node.isolated_client() as client:
                    self.assertEqual(client.with_timeout(PATIENCE).kv.add("n").value, 1)
            with node.client() as client:
                self.assertEqual([one.name for one in client.with_timeout(PATIENCE).tenant.namespaces()], ["default"])
            with node.namespace():
                node.kill()
        self.assertIsNotNone(node._process.returncode)
        self.assertEqual(os.listdir(self.directory), [])

    def test_a_data_directory_outlives_its_node(self):
        for count in (1, 2):
            with DevNode(flags=["--data-shards", "1"], data_dir=os.path.join(self.directory, "kept")) as node:
                with node.client() as client:
                    self.assertEqual(client.with_timeout(PATIENCE).kv.add("n").value, count)
        self.assertEqual(os.listdir(self.directory), ["kept"])

    def test_a_node_stops_when_its_test_process_is_killed(self):
        program = "import os, flotilla.testing as t; t.DevNode(flags=['--data-shards', '1']); os.kill(os.getpid(), 9)"
        subprocess.run([sys.executable, "-c", program], env={**os.environ, "TMPDIR": self.directory})
        [output] = Path(self.directory).glob("*/output")
        eventually(lambda: "flotilla stopped" in output.read_text())

    def test_a_dev_node_that_fails_to_start_reports_the_cause(self):
        with self.assertRaisesRegex(RuntimeError, "FLOTILLA_PROGRAM"):
            DevNode(program=os.path.join(self.directory, "missing"))
        with self.assertRaisesRegex(RuntimeError, "(?s)exited with code.*no-such-flag"):
            DevNode(flags=["--no-such-flag"])
        self.assertEqual(os.listdir(self.directory), [])
