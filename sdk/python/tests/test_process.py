"""Whole programs: forks, signals, and the package as users install it."""

import re
import shutil
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import flotilla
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

    def test_a_forked_child_has_a_client_of_its_own_and_leaves_its_parent_alone(self):
        program = self.start("""
            client.configs.publish("limits", {})
            with (
                client,
                client.locks.acquire("reports", ttl=3600) as lock,
                client.kv.watch("n") as changes,
                client.configs.watch("limits", dict) as limits,
            ):
                if (child := os.fork()) == 0:
                    print(client.kv.add("n").value, lock.held)
                    for inherited in (lambda: next(changes), lambda: limits.value):
                        try:
                            inherited()
                        except flotilla.ClosedError:
                            print("refused")
                    sys.exit()  # through all the blocks
                print(os.waitpid(child, 0)[1], client.kv.add("n").value)
                print(next(changes).entry.text, next(changes).entry.text)
                client.kv.put("fenced", "", fence=lock.fence)
        """)
        self.assertEqual(self.output(program), ["1", "False", "refused", "refused", "0", "2", "1", "2"])

    def test_an_interrupted_caller_leaves_the_line(self):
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
    def test_the_blocking_classes_are_fresh(self):
        subprocess.run([sys.executable, PROJECT / "generate.py", "--check"], check=True, timeout=PATIENCE)

    def test_reasons_have_the_numbers_of_the_api(self):
        declared = re.findall(r"REASON_(\w+) = (\d+);", (ROOT / "proto/flotilla/v1/error.proto").read_text())
        known = [(name, int(number)) for name, number in declared if int(number) < len(_wire.REASONS)]
        self.assertGreater(len(known), 50)
        self.assertEqual([(_wire.REASONS[number], number) for _, number in known], known)

    def test_the_programs_of_the_readme_run_from_an_installed_wheel(self):
        outside = self.directory()

        def run(*command):
            environment = self.environment()
            environment.pop("PYTHONPATH", None)
            done = subprocess.run(command, cwd=outside, env=environment, text=True, capture_output=True, timeout=300)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            return done.stdout

        shutil.copytree(PROJECT, outside / "source", ignore=shutil.ignore_patterns(".*", "__pycache__"))
        run(sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", ".", "source")
        shutil.rmtree(outside / "source")
        run(sys.executable, "-m", "venv", "--without-pip", "--system-site-packages", "venv")
        python = outside / "venv" / "bin" / "python"
        wheel = f"flotilla_client-{flotilla.__version__}-py3-none-any.whl"
        run(python, "-m", "pip", "install", "--no-index", "--no-compile", "--disable-pip-version-check", wheel)
        installed = Path(run(python, "-c", "import flotilla; print(flotilla.__file__)").strip())
        self.assertIn(outside.resolve(), installed.resolve().parents)
        self.assertTrue(installed.with_name("py.typed").exists())

        # The first block is a program by itself. The others go on from it, and comments say what they print.
        first, *others = re.findall(r"```python\n(.*?)```", (PROJECT / "README.md").read_text(), re.DOTALL)
        for program in (first, "\n".join(["import flotilla", "client = flotilla.Client()", *others])):
            self.assertEqual(run(python, "-c", program).splitlines(), re.findall(r"print\(.*  # (.*)", program))
