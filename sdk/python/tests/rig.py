"""Shared test fixtures: one server, and a relay in front of it that injects failures."""

import atexit
import contextlib
import functools
import http.client
import itertools
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

import flotilla

PROJECT = Path(__file__).resolve().parents[1]
ROOT = PROJECT.parents[1]
PROGRAM = os.environ.get("FLOTILLA_PROGRAM", str(ROOT / "bin" / "flotilla"))
# How long a test waits for something that has to happen. Only a test that fails takes this long.
PATIENCE = 60
# The TTL for tests that wait for a TTL to elapse on the server. It tolerates a renewal that is four seconds late.
SHORT_TTL = 6
# Not "default", so that a test fails if the client does not send its namespace.
NAMESPACE = "test"

_numbers = itertools.count()


def eventually(condition, what="the condition"):
    """Poll until the result is truthy, and return it."""
    deadline = time.monotonic() + PATIENCE
    while not (answer := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"{what} is still false")
        time.sleep(0.02)
    return answer


class Node:
    """Runs `flotilla dev` on free ports. The ports change on restart, so restart tests connect through a relay."""

    def __init__(self):
        self._directory = Path(tempfile.mkdtemp(prefix="flotilla-python-"))
        self._process = None
        self._pid = os.getpid()
        atexit.register(self._remove)
        self.start()

    def start(self):
        log, data = self._directory / "log", self._directory / "data"
        ports = [word for port in ("api", "ops", "etcd") for word in (f"--listen-{port}", "127.0.0.1:0")]
        with log.open("w") as output:
            command = [PROGRAM, "dev", "--data-dir", data, "--data-shards", "1", *ports]
            # Keep this node out of the developer's CLI configuration.
            home = {**os.environ, "HOME": str(self._directory), "XDG_CONFIG_HOME": str(self._directory)}
            self._process = subprocess.Popen(command, env=home, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        eventually(lambda: "flotilla is ready" in log.read_text() or self._process.poll() is not None, "ready")
        assert self._process.poll() is None, log.read_text()
        info = json.loads((data / "dev.json").read_text())
        self.url = info["api_url"]
        self._ops_address = info["ops_url"].removeprefix("http://")
        self._operator_token = Path(info["operator_file"]).read_text().strip()
        self.port = int(self.url.rpartition(":")[2])

    def new_tenant(self, plan="unlimited", **limits):
        """Create a tenant with the namespaces "default" and NAMESPACE, and return its API key."""
        request = {"tenants": [{"name": f"test-{next(_numbers)}", "plan": plan, "limits": limits}]}
        headers = {"Authorization": f"Bearer {self._operator_token}", "Content-Type": "application/json"}
        with contextlib.closing(http.client.HTTPConnection(self._ops_address, timeout=PATIENCE)) as connection:
            connection.request("POST", "/flotilla.admin.v1.AdminService/CreateTenants", json.dumps(request), headers)
            response = json.load(connection.getresponse())
        api_key = response.get("results", [{}])[0].get("secret")
        assert api_key, f"cannot create a tenant: {response}"
        with flotilla.Client(self.url, api_key, timeout=PATIENCE) as client:
            client.create_namespace(NAMESPACE)
        return api_key

    def kill(self):
        self.port = None
        self._process.kill()
        self._process.wait()

    @contextlib.contextmanager
    def down(self):
        self.kill()
        try:
            yield
        finally:
            self.start()

    def _remove(self):
        if os.getpid() == self._pid:
            self.kill()
            shutil.rmtree(self._directory)


@functools.cache
def node():
    """Return the node that all tests of a run share."""
    return Node()


class Relay:
    """Forwards connections to a node."""

    def __init__(self, target):
        self._target = target
        self.silent = False  # forward nothing, but keep connections open
        self.lose_answer_to = None  # disconnect instead of responding to the next request containing these bytes
        self.fail_from = None  # once a request contains these bytes, disconnect on every request
        self._failing = False
        self.recorded = None  # if set to a bytearray, it receives the bytes of all requests
        self._recorded_by_connection = []
        self.rewrite = None  # if set to two byte strings of equal length, the first is replaced in requests
        self.requests = 0
        self.connections = 0
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        self._sockets = set()
        self._closed = False
        self._flowing = threading.Event()
        self._flowing.set()
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    @property
    def open_connections(self):
        return len(self._sockets)

    @contextlib.contextmanager
    def paused(self):
        """Hold back all responses until the end of the block."""
        self._flowing.clear()
        try:
            yield
        finally:
            self._flowing.set()

    def count(self, mark):
        """Count a byte string in the recorded requests. In `recorded`, data from another connection can split it."""
        return sum(data.count(mark) for data in self._recorded_by_connection)

    def cut(self):
        """Close all open connections."""
        for open_socket in self._sockets.copy():
            _shut(open_socket)

    def close(self):
        self._closed = True
        socket.create_connection(self._listener.getsockname()).close()
        self._accepting.join()
        self._listener.close()
        self.cut()

    def _accept(self):
        while True:
            near, _ = self._listener.accept()
            if self._closed:
                return near.close()
            self.connections += 1
            self._sockets.add(near)
            threading.Thread(target=self._serve, args=(near,), daemon=True).start()

    def _serve(self, near):
        with near, socket.socket() as far, contextlib.suppress(OSError):
            if port := self._target.port:
                far.connect(("127.0.0.1", port))
                doomed = threading.Event()
                answers = threading.Thread(target=self._pass, args=(far, near, doomed, False), daemon=True)
                answers.start()
                self._pass(near, far, doomed, True)
                answers.join()
        self._sockets.discard(near)

    def _pass(self, source, target, doomed, requests):
        recorded = bytearray()
        self._recorded_by_connection.append(recorded)
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(1 << 16)) and (requests or not doomed.is_set()):
                if requests:
                    self.requests += data.count(b"POST /")
                    if self.recorded is not None:
                        self.recorded += data
                        recorded += data
                    if self._failing or (self.fail_from and self.fail_from in data):
                        self._failing = True
                        break
                    if (mark := self.lose_answer_to) and mark in data:
                        self.lose_answer_to = None
                        doomed.set()
                    if self.rewrite:
                        data = data.replace(*self.rewrite)
                else:
                    self._flowing.wait()
                if not self.silent:
                    target.sendall(data)
        _shut(source)
        _shut(target)


def _shut(open_socket):
    with contextlib.suppress(OSError):
        open_socket.shutdown(socket.SHUT_RDWR)


class Case(unittest.TestCase):
    """Each test has its own tenant, and `client` for a namespace of that tenant."""

    def setUp(self):
        self.use(node())

    def use(self, server):
        """Run the rest of the test as a new tenant of a node."""
        self.node, self.api_key, self.namespace = server, server.new_tenant(), NAMESPACE
        self.client = self.connect()

    def connect(self, url=None, api_key=None, **options):
        options = {"namespace": self.namespace, "timeout": PATIENCE, **options}
        return self.closing(flotilla.Client(url or self.node.url, api_key or self.api_key, **options))

    def relay(self):
        return self.closing(Relay(self.node))

    def closing(self, thing):
        self.addCleanup(thing.close)
        return thing

    def directory(self):
        path = tempfile.mkdtemp(prefix="flotilla-python-")
        self.addCleanup(shutil.rmtree, path)
        return Path(path)

    def refusing_url(self):
        """Return the address of a reserved port with no listener."""
        bound = self.closing(socket.socket())
        bound.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{bound.getsockname()[1]}"

    def outlive(self, seconds):
        """Wait until the given time has elapsed on the server's clock."""
        revision = self.client.kv.put("clock", "", ttl=seconds)
        with self.client.kv.watch("clock", from_revision=revision + 1) as changes:
            self.assertIsNone(changes.poll(seconds + PATIENCE).entry)

    @contextlib.contextmanager
    def refused(self, kind, reason):
        with self.assertRaises(kind) as caught:
            yield caught
        self.assertEqual(caught.exception.reason, reason, caught.exception)

    def environment(self, **more):
        return {**os.environ, "FLOTILLA_API_URL": self.node.url, "FLOTILLA_API_KEY": self.api_key, **more}
