"""Builds and installs the wheel. `make test-wheel` runs this, with build, setuptools, wheel, pip and pytest."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import flotilla

from .rig import PROGRAM, PROJECT, Case


class Wheel(Case):
    def test_readme_examples_run_from_an_installed_wheel(self):
        outside = self.directory()

        def run(*command):
            environment = self.environment(FLOTILLA_PROGRAM=PROGRAM, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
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

        # The first block is a complete program. The other blocks continue it, and comments state their output.
        first, *others = re.findall(r"```python\n(.*?)```", (PROJECT / "README.md").read_text(), re.DOTALL)
        for program in (first, "\n".join(["import flotilla", "client = flotilla.Client()", *others])):
            self.assertEqual(run(python, "-c", program).splitlines(), re.findall(r"print\(.*  # (.*)", program))

        # Blocks that begin with a file name are a pytest suite. Its tests pass only if each has an empty namespace.
        (outside / "suite").mkdir()
        for block in others:
            if named := re.match(r"# (\w+\.py)\n", block):
                (outside / "suite" / named[1]).write_text(block)
        self.assertIn("2 passed", run(python, "-m", "pytest", "-q", "-W", "error", "--rootdir", "suite", "suite"))
