"""Process-level behaviour (forks and signals), and the generated code."""

import re
import signal
import subprocess
import sys
import textwrap

from flotilla import _wire

from .rig import PATIENCE, PROJECT, ROOT, Case, eventually

PREAMBLE = f"""\
import os, signal, sys, flotilla
signal.signal(signal.SIGINT, signal.default_int_handler)
client = flotilla.Client(namespace=sys.argv[1], timeout={PATIENCE})
"""


class Programs(Case):
    def start(self, program):
        command = [sys.executable, "-c", PREAMBLE + textwrap.dedent(program), self.namespace]
        environment = self.environment(PYTHONPATH=str(PROJECT / "src"))
        process = subprocess.Popen(command, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def output(self, process):
        output, errors = process.communicate(timeout=PATIENCE)
        self.assertEqual(process.returncode, 0, errors)
        return output.split()

    def test_a_forked_child_gets_its_own_client_and_does_not_affect_its_parent(self):
        program = self.start("""
            with client, client.locks.acquire("reports", ttl=3600) as lock, client.kv.watch("n") as changes:
                if (child := os.fork()) == 0:
                    print(client.kv.add("n").value, lock.held)
                    try:
                        next(changes)
                    except flotilla.ClosedError:
                        print("refused")
                    sys.exit()  # unwinds all enclosing blocks
                print(os.waitpid(child, 0)[1], client.kv.add("n").value)
                print(next(changes).entry.text, next(changes).entry.text)
                client.kv.put("fenced", "", fence=lock.fence)
        """)
        self.assertEqual(self.output(program), ["1", "False", "refused", "0", "2", "1", "2"])

    def test_a_configuration_stays_current_in_a_forked_child(self) -> None:
        program = self.start(f"""
            import queue
            changes = queue.SimpleQueue()
            client.configs.publish("limits", "1")
            with client.configs.watch("limits", int, start_wait={PATIENCE}, on_change=changes.put) as limits:
                if (child := os.fork()) == 0:
                    print(limits.value, limits.stale)
                    client.configs.publish("limits", "2")
                else:
                    assert os.waitpid(child, 0)[1] == 0
                while changes.get() != 2:
                    pass
                print(limits.value)
        """)
        self.assertEqual(self.output(program), ["1", "False", "2", "2"])

    def test_a_live_view_stays_current_in_a_forked_child(self) -> None:
        program = self.start("""
            with client.kv.live("f/") as live:
                if os.fork() == 0:
                    print(live.wait_revision(client.kv.put("f/a", "1")), live.get("f/a").text)
                else:
                    print(os.wait()[1], live.wait_revision(client.kv.put("f/a", "2")), live.get("f/a").text)
        """)
        self.assertEqual(self.output(program), ["True", "1", "0", "True", "2"])

    def test_finalizers_do_not_keep_a_program_from_exiting(self) -> None:
        program = self.start("""
            class Store:
                def __init__(self):
                    self.client, self.closed, self.print = client, flotilla.ClosedError, print
                def __del__(self):
                    try:
                        self.client.kv.get("a")
                    except self.closed:
                        self.print("closed", flush=True)
                    self.client.close()
            def rows():
                with client.locks.acquire("export"), client.kv.watch("a"):
                    yield from range(10)
            store, export = Store(), rows()
            next(export)
        """)
        self.assertEqual(program.communicate(timeout=PATIENCE), ("closed\n", ""))

    def test_a_finalizer_can_release_a_lock_from_the_background_thread_of_a_client(self) -> None:
        program = self.start("""
            held = []
            def api_key():  # runs on the client's own thread, as a finalizer might
                while held:
                    held.pop().release()
                return os.environ["FLOTILLA_API_KEY"]
            other = flotilla.Client(api_key=api_key, namespace=sys.argv[1])
            held.append(client.locks.acquire("export", ttl=3600))
            other.locks.acquire("export")
        """)
        self.assertEqual(self.output(program), [])

    def test_a_thread_connects_by_host_name_after_the_main_thread_has_returned(self) -> None:
        program = self.start(f"""
            import threading
            def work():
                threading.main_thread().join()
                url = os.environ["FLOTILLA_API_URL"].replace("127.0.0.1", "localhost")
                named = flotilla.Client(url, namespace=sys.argv[1], timeout={PATIENCE / 2})
                named.configs.publish("limits", "1")
                named.configs.watch("limits", int, cache={str(self.directory() / "cache")!r})
                print("connected")
            client.configs.publish("warm", "1")
            client.configs.watch("warm", int)
            threading.Thread(target=work).start()
        """)
        self.assertEqual(program.communicate(timeout=PATIENCE), ("connected\n", ""))

    def test_the_first_call_can_come_after_the_main_thread_has_returned(self) -> None:
        for late in (
            "atexit.register(work)",
            "threading.Thread(target=lambda: (threading.main_thread().join(), work())).start()",
        ):
            program = self.start(f"""
                import atexit, threading
                def work():
                    print(client.with_timeout({PATIENCE / 2}).kv.get("a"))
                {late}
            """)
            self.assertEqual(program.communicate(timeout=PATIENCE), ("None\n", ""))

    def test_connections_opened_before_a_process_freeze_are_not_reused(self) -> None:
        relay = self.relay()
        program = self.start(f"""
            import time
            client = flotilla.Client({relay.url!r}, namespace=sys.argv[1], timeout={PATIENCE})
            client.kv.get("a")
            monotonic = time.monotonic
            time.monotonic = lambda: monotonic() + 25
            client.kv.get("a")
        """)
        self.output(program)
        self.assertGreater(relay.connections, 1)

    def test_an_interrupted_lock_waiter_leaves_the_wait_queue(self):
        self.client.locks.acquire("reports", ttl=3600)
        program = self.start("""
            try:
                client.locks.acquire("reports", ttl=3600)
            except KeyboardInterrupt:
                while client.locks.get("reports").waiters:
                    pass
                print("left")
        """)
        eventually(lambda: self.client.locks.get("reports").waiters)
        program.send_signal(signal.SIGINT)
        self.assertEqual(self.output(program), ["left"])

    def test_a_signal_handler_stops_a_consumer(self):
        program = self.start("""
            with client.queue("jobs").consume(lambda message: os.kill(os.getpid(), signal.SIGTERM)) as consumer:
                signal.signal(signal.SIGTERM, lambda *_: consumer.stop())
                client.queue("jobs").send("stop")
                consumer.wait()
            print(client.queue("jobs").info().in_flight)
        """)
        self.assertEqual(self.output(program), ["0"])


class Package(Case):
    def test_the_generated_synchronous_classes_are_up_to_date(self):
        subprocess.run([sys.executable, PROJECT / "generate.py", "--check"], check=True, timeout=PATIENCE)

    def test_error_reason_numbers_match_the_api(self):
        declared = re.findall(r"REASON_(\w+) = (\d+);", (ROOT / "proto/flotilla/v1/error.proto").read_text())
        known = [(name, int(number)) for name, number in declared if int(number) < len(_wire.REASONS)]
        self.assertGreater(len(known), 50)
        self.assertEqual([(_wire.REASONS[number], number) for _, number in known], known)
