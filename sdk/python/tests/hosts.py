"""The blocking client under gevent, web servers and Celery, and the push handler in web frameworks.

`make test-python-hosts` runs all these tests. `make test-integration` runs only the class Gevent.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import textwrap
import urllib.request
from collections.abc import Callable

from .rig import PATIENCE, PROJECT, Case, eventually, node

PYTHON = [sys.executable, "-m"]
UWSGI = ["uwsgi_python3", "--need-app", "--die-on-term", "--master", "--workers=2", "--module=tests.hosted"]


class Hosted(Case):
    def setUp(self) -> None:
        super().setUp()
        self.client.configs.publish("limits", "1")
        self.log = self.directory() / "log"
        self.inbox, self.outbox = self.directory(), self.directory()
        self.variables = self.environment(
            FLOTILLA_API_URL=node().url.replace("127.0.0.1", "localhost"),
            PYTHONPATH=os.pathsep.join([os.environ.get("PYTHONPATH", "src"), str(PROJECT)]),
            NAMESPACE=self.namespace,
            INBOX=str(self.inbox),
            OUTBOX=str(self.outbox),
            C_FORCE_ROOT="1",
        )

    def start(self, *command: str, descriptors: tuple[int, ...] = ()) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                command,
                cwd=PROJECT,
                env=self.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=descriptors,
                start_new_session=True,
            )

        def kill() -> None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

        self.addCleanup(kill)
        return process

    def check(self, server: subprocess.Popen[bytes], work: Callable[[], str]) -> None:
        """Check that work succeeds, that it sees a new configuration, and that the server shuts down."""
        try:
            self.assertEqual([work(), work()], ["1", "1"])
            self.client.configs.publish("limits", "2")
            eventually(lambda: work() == "2")
            self.assertNotIn("Traceback", self.log.read_text())
            server.terminate()
            server.wait(PATIENCE)
        except Exception as error:
            raise AssertionError(self.log.read_text()) from error
        # If any daemon thread ends while Python exits, greenlet 2 imports gc too late, and prints its own traceback.
        self.assertNotRegex(self.log.read_text(), r'File ".*/flotilla/\w+\.py"')


class Servers(Hosted):
    def serve(self, *command: str, started: Callable[[], bool] = lambda: True) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            url, descriptor = f"http://127.0.0.1:{listener.getsockname()[1]}/", listener.fileno()
            server = self.start(*(word.format(descriptor) for word in command), descriptors=(descriptor,))
        eventually(started)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def get() -> str:
            with opener.open(url, timeout=PATIENCE) as response:
                return response.read().decode()

        self.check(server, get)

    def gunicorn(self, *flags: str) -> None:
        self.serve(*PYTHON, "gunicorn", "--bind=fd://{}", "--workers=2", *flags, "tests.hosted")

    def test_gunicorn_sync(self) -> None:
        self.gunicorn()

    def test_gunicorn_sync_with_preload(self) -> None:
        self.gunicorn("--preload")

    def test_gunicorn_threads(self) -> None:
        self.gunicorn("--threads=4")

    def test_gunicorn_threads_with_preload(self) -> None:
        self.gunicorn("--threads=4", "--preload")

    def test_gunicorn_gevent(self) -> None:
        self.gunicorn("--worker-class=gevent")

    def test_gunicorn_gevent_with_preload(self) -> None:
        self.gunicorn("--worker-class=gevent", "--preload")

    def test_uvicorn(self) -> None:
        self.serve(*PYTHON, "uvicorn", "--fd={}", "--lifespan=off", "tests.hosted:asgi")

    def test_uwsgi(self) -> None:
        self.serve(*UWSGI, "--http-socket=fd://{}", "--enable-threads")

    def test_uwsgi_with_lazy_apps(self) -> None:
        def both_workers_loaded() -> bool:  # a worker ignores SIGTERM while it loads the application
            return self.log.read_text().count("WSGI app 0 (mountpoint='') ready") == 2

        self.serve(*UWSGI, "--http-socket=fd://{}", "--threads=2", "--lazy-apps", started=both_workers_loaded)

    def test_uwsgi_without_threads_fails_clearly(self) -> None:
        server = self.start(*UWSGI, "--http-socket=127.0.0.1:0")
        eventually(lambda: server.poll() is not None or "spawned uWSGI worker" in self.log.read_text())
        if "Python threads support is disabled" not in self.log.read_text():
            self.skipTest("this version of uWSGI enables threads by default")
        self.assertIn("start uWSGI with --enable-threads", self.log.read_text())

    def test_celery_prefork(self) -> None:
        worker = self.start(*PYTHON, "celery", "--app=tests.hosted:tasks", "worker", "--concurrency=2")

        def report() -> str:
            self.start(*PYTHON, "celery", "--app=tests.hosted:tasks", "call", "report").wait(PATIENCE)
            # Celery's filesystem broker crashes on a file that is still being written, so deliver only complete files.
            [task] = self.outbox.glob("*.celery.msg")
            task.rename(self.inbox / task.name)
            [result] = self.client.queue("results").receive(wait=PATIENCE)
            result.ack()
            return result.text

        self.check(worker, report)


class PushReceivers(Hosted):
    SECRET = "whsec_" + "A" * 32

    def receive(self, *command: str, path: str = "/jobs") -> None:
        """Check that only a correctly signed job that succeeds is acknowledged."""
        self.variables["SECRET"] = self.SECRET
        with socket.create_server(("127.0.0.1", 0)) as listener:
            url, descriptor = f"http://127.0.0.1:{listener.getsockname()[1]}{path}", listener.fileno()
            self.start(*PYTHON, *(word.format(descriptor) for word in command), descriptors=(descriptor,))
        targets, queue = self.client.push_targets, self.client.queue("jobs")
        targets.set("jobs", url)
        eventually(lambda: targets.test("jobs").status)
        self.assertEqual(targets.test("jobs").status, 401, self.log.read_text())
        targets.set("jobs", url, signing_secret=self.SECRET)
        queue.send("good")
        queue.send("bad")
        eventually(lambda: sorted(attempt.status for attempt in targets.get("jobs").attempts) == [204, 422])
        self.assertEqual([message.text for message in self.client.queue("jobs/dead").peek()], ["bad"])

    def test_asgi(self) -> None:
        self.receive("uvicorn", "--fd={}", "tests.pushed:handler")

    def test_fastapi_route(self) -> None:
        self.receive("uvicorn", "--fd={}", "tests.pushed:fastapi_route")

    def test_fastapi_view(self) -> None:
        self.receive("uvicorn", "--fd={}", "tests.pushed:fastapi_view")

    def test_fastapi_view_that_returns_the_result_of_respond(self) -> None:
        self.receive("uvicorn", "--fd={}", "tests.pushed:fastapi_view", path="/blocking")

    def test_django(self) -> None:
        self.receive("uvicorn", "--fd={}", "tests.pushed:django_view")

    def test_wsgi(self) -> None:
        self.receive("gunicorn", "--bind=fd://{}", "tests.pushed:wsgi")

    def test_flask(self) -> None:
        self.receive("gunicorn", "--bind=fd://{}", "tests.pushed:flask_view")


class Gevent(Hosted):
    PATCH = "import gevent, gevent.event, gevent.monkey; gevent.monkey.patch_all()"
    CREATE = "import os, flotilla; client = flotilla.Client(namespace=os.environ['NAMESPACE'], timeout=60)"
    PROGRAM = """
        import asyncio, threading
        # A greenlet that waits for a lock lets the holder run.
        lock = client.locks.acquire("reports")
        waiter = gevent.spawn(client.locks.acquire, "reports")
        while not client.locks.get("reports").waiters:
            pass
        lock.release()
        waiter.get().release()
        # Message handlers run on the application's gevent hub. Waiting for a handler must not raise gevent's LoopExit.
        hub = gevent.event.AsyncResult()
        with client.queue("jobs").consume(lambda message: hub.set(gevent.get_hub())):
            client.queue("jobs").send("job", delay=0.1)
            assert hub.get() is gevent.get_hub()
        # The application can run an event loop of its own.
        asyncio.run(asyncio.sleep(0))
    """

    def run_program(self, *preamble: str) -> None:
        program = self.start(sys.executable, "-Wignore", "-c", "\n".join([*preamble, textwrap.dedent(self.PROGRAM)]))
        self.assertEqual((program.wait(PATIENCE), self.log.read_text()), (0, ""))

    def test_client_created_after_monkey_patching(self) -> None:
        self.run_program(self.PATCH, self.CREATE)

    def test_client_created_before_monkey_patching(self) -> None:
        self.run_program(self.CREATE, self.PATCH)

    def test_client_used_before_monkey_patching(self) -> None:
        self.run_program(self.CREATE, "client.kv.get('a')", self.PATCH)
