"""The package has no import cycles, including imports in functions and under TYPE_CHECKING."""

import ast
import graphlib
import unittest
from pathlib import Path

MODULES = {path.stem: path for path in (Path(__file__).parents[1] / "src" / "flotilla").glob("*.py")}


def imports(source):
    """Return the modules of the package that the source imports."""
    names = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = f"flotilla.{node.module or ''}".rstrip(".") if node.level else node.module
            names += [f"{base}.{alias.name}" for alias in node.names]
    paths = (f"{name}.".split(".") for name in names)
    return {path[1] if path[1] in MODULES else "__init__" for path in paths if path[0] == "flotilla"}


class Imports(unittest.TestCase):
    def test_there_are_no_import_cycles(self):
        graph = {name: imports(path.read_text(encoding="utf-8")) for name, path in MODULES.items()}
        graphlib.TopologicalSorter(graph).prepare()  # raises CycleError, which lists the modules

    def test_every_form_of_import_is_detected(self):
        for source, module in {
            "if TYPE_CHECKING:\n    from ._kv import Entry": "_kv",
            "def f():\n    from . import txn": "txn",
            "from . import Client": "__init__",
            "from flotilla.txn import Key": "txn",
            "import os, flotilla": "__init__",
        }.items():
            with self.subTest(source):
                self.assertEqual(imports(source), {module})
