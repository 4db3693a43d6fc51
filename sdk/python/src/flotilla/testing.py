"""Temporary local nodes for tests. For pytest fixtures, see `flotilla.pytest_plugin`.

    with DevNode() as node, node.isolated_client() as client:
        client.kv.put("greeting", "hello")
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import subprocess
import tempfile
import time
import weakref
from collections.abc import Iterator, Sequence
from pathlib import Path

from ._blocking import Client
from ._client import AsyncClient
from ._errors import FlotillaError

__all__ = ["DevNode"]

_START_SECONDS = 60
_STOP_SECONDS = 30
_CALL_SECONDS = 60  # for creating a namespace, which must not fail on a busy test machine
_OUTPUT_MAX = 10_000  # the characters of the node's output that an error includes


class DevNode:
    """A real node for tests. It runs `flotilla dev` on free ports, with a ready-to-use tenant.

    The node stops at the end of its `with` block, or at the latest when the interpreter exits or is killed.
    """

    url: str
    api_key: str
    etcd_url: str

    def __init__(
        self,
        *,
        program: str | os.PathLike[str] | None = None,
        flags: Sequence[str] = (),
        data_dir: str | os.PathLike[str] | None = None,
        plan: str | None = None,
    ) -> None:
        """Start a node and wait until it is ready. Raise RuntimeError, with the node's output, if it does not start.

        :param program: the path of the `flotilla` binary. Defaults to $FLOTILLA_PROGRAM, or `flotilla` on the PATH.
        :param flags: additional flags for `flotilla dev`. The node ignores FLOTILLA_ variables in the environment.
        :param data_dir: a data directory, which is kept when the node stops. Defaults to a temporary directory.
        :param plan: gives the tenant the limits of a plan: "free", "standard" or "unlimited", which is the default.
        """
        if isinstance(flags, str):
            raise TypeError("flags must be a list of strings, not str")
        program = os.fspath(program or os.environ.get("FLOTILLA_PROGRAM") or "flotilla")
        home = Path(tempfile.mkdtemp(prefix="flotilla-"))
        data = home / "data" if data_dir is None else Path(data_dir)
        ports = [word for port in ("api", "ops", "etcd") for word in (f"--listen-{port}", "127.0.0.1:0")]
        # The node must neither use the developer's settings nor become the default target of their CLI.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("FLOTILLA_")}
        environment |= dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "APPDATA"), str(home))
        environment["FLOTILLA_STOP_ON_EOF"] = "true"
        command = [program, "dev", "--data-dir", str(data), *ports, *(["--plan", plan] if plan else []), *flags]
        try:
            with (home / "output").open("wb") as output:
                self._process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output
                )
        except OSError as error:
            shutil.rmtree(home)
            advice = "install flotilla, or set the program argument or FLOTILLA_PROGRAM"
            raise RuntimeError(f"{program} dev failed to start ({error}): {advice}") from error
        self._keeps_data = data_dir is not None
        self._pid = os.getpid()
        self._remove = weakref.finalize(self, _remove, self._process, home, self._pid)
        _running.add(self)
        try:
            self._wait_until_ready(program, home / "output")
            info = json.loads((data / "dev.json").read_bytes())
            self.url, self.api_key, self.etcd_url = info["api_url"], info["api_key"], info["etcd_url"]
        except BaseException:
            self.kill()
            raise

    def client(self, namespace: str = "default") -> Client:
        """Create a client for the node's tenant. The caller must close it."""
        return Client(self.url, self.api_key, namespace=namespace)

    def async_client(self, namespace: str = "default") -> AsyncClient:
        """Create an asyncio client for the node's tenant. The caller must close it."""
        return AsyncClient(self.url, self.api_key, namespace=namespace)

    @contextlib.contextmanager
    def namespace(self) -> Iterator[str]:
        """Create an empty namespace for one test, and yield its name. It is deleted at the end of the block."""
        name = f"test-{secrets.token_hex(8)}"
        with Client(self.url, self.api_key, timeout=_CALL_SECONDS) as admin:
            admin.create_namespace(name)
            try:
                yield name
            finally:
                if self._process.poll() is None and self._pid == os.getpid():
                    with contextlib.suppress(FlotillaError):  # the test may have deleted or protected it
                        admin.tenant.delete_namespace(name)

    @contextlib.contextmanager
    def isolated_client(self) -> Iterator[Client]:
        """Yield a client for an empty namespace. Both are cleaned up at the end of the block."""
        with self.namespace() as name, self.client(name) as client:
            yield client

    def stop(self) -> None:
        """Stop the node, and delete its data unless `data_dir` was set. Further calls do nothing."""
        if self._keeps_data and self._pid == os.getpid():
            self._process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(_STOP_SECONDS)
        self.kill()

    def kill(self) -> None:
        """Like `stop`, but without a graceful shutdown, to simulate a crash."""
        self._remove()
        _running.discard(self)

    def __enter__(self) -> DevNode:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def _wait_until_ready(self, program: str, output: Path) -> None:
        deadline = time.monotonic() + _START_SECONDS
        while True:
            code = self._process.poll()
            printed = output.read_text(encoding="utf-8", errors="replace")
            if code is not None:
                raise RuntimeError(f"{program} dev exited with code {code}:\n{printed[-_OUTPUT_MAX:]}")
            if "flotilla is ready" in printed:
                return
            if time.monotonic() > deadline:
                raise RuntimeError(f"{program} dev did not become ready in time:\n{printed[-_OUTPUT_MAX:]}")
            time.sleep(0.02)


# A node must outlive its last reference, as in `DevNode().client()`.
_running: set[DevNode] = set()


def _remove(process: subprocess.Popen[bytes], home: Path, pid: int) -> None:
    if pid == os.getpid():  # a forked child leaves the node to its parent
        process.kill()
        process.communicate()  # also closes the pipe
        shutil.rmtree(home, ignore_errors=True)
