"""Tests the decisions of the program in build/. It reads its settings on import, so each check is a process."""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

PROGRAM = Path(__file__).resolve().with_name("build")
SCRIPT = """
import common, install, interpreter, project
try:
    print(%s)
except common.BuildError as error:
    print(error)
"""
TOOL = "install.choose_tool()"
PYTHON = "interpreter.wanted_python(project.Project())[1]"


def evaluate(expression: str, files: dict[str, str], has_image: bool = False) -> str:
    """The value or the error, in a build whose environment has the first of `files`."""
    file = next(iter(files))
    kind = "project" if file.endswith(".toml") else "requirements"
    settings = {"file": file, "kind": kind, "python": None, "has_image": has_image, "own_variables": []}
    settings.update({name: "." + name for name in ["folder", "previous", "code", "layout"]})
    variables = {**os.environ, "ENVIRONMENT_BUILD_SETTINGS": json.dumps(settings), "PYTHONPATH": str(PROGRAM)}

    with tempfile.TemporaryDirectory() as folder:
        for name, text in files.items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_text(text)

        command = [sys.executable, "-B", "-c", SCRIPT % expression, folder, sys.executable, ""]
        return subprocess.check_output(command, cwd=folder, env=variables, text=True).splitlines()[-1]


class ToolTest(unittest.TestCase):
    def test_another_tools_table_is_refused_in_each_form(self) -> None:
        for text in [
            "[tool.pixi.pypi-dependencies]\nsix = '*'",
            "[tool.pixi]\npypi-dependencies.six = '*'",
            "[ tool.\"pixi\" ] # lab\npypi-dependencies = { six = '*' }",
        ]:
            message = evaluate(TOOL, {"pyproject.toml": "[project]\n" + text})
            self.assertIn("only pixi reads [tool.pixi.pypi-dependencies]", message)
            self.assertIn("--from-lockfile", message)

    def test_text_that_looks_like_a_table_is_not_refused(self) -> None:
        text = "[project]\ndescription = '''\n[tool.pixi.dependencies]\n'''\n# [tool.pdm.source]\n"

        self.assertEqual(evaluate(TOOL, {"pyproject.toml": text}), "uv")

    def test_a_project_whose_only_lock_is_another_tools_is_refused(self) -> None:
        for lock in ["pixi.lock", "pdm.lock"]:
            files = {"pyproject.toml": "[project]", lock: ""}
            self.assertIn(f"reads {lock}, but uv would install", evaluate(TOOL, files))
            self.assertEqual(evaluate(TOOL, {**files, "uv.lock": ""}), "uv")

    def test_conda_installs_its_explicit_lock(self) -> None:
        self.assertEqual(evaluate(TOOL, {"spec.txt": "# platform: linux-64\n@EXPLICIT\n"}), "conda")
        self.assertEqual(evaluate(TOOL, {"spec.txt": "six\n"}), "pip")


class PythonTest(unittest.TestCase):
    def test_the_nearest_pin_applies(self) -> None:
        pin = {".python-version": "# Was 3.9.\n3.13\n"}

        self.assertEqual(evaluate(PYTHON, {"envs/a.txt": "six", **pin}), "3.13")
        self.assertEqual(evaluate(PYTHON, {"envs/a.txt": "six", "envs/.python-version": "3.10", **pin}), "3.10")
        self.assertEqual(evaluate(PYTHON, {"app/pyproject.toml": "[project]", **pin}, has_image=True), "3.13")

    def test_a_pin_that_is_not_meant_for_the_environment_is_ignored(self) -> None:
        pin = {".python-version": "3.9"}
        project = {"app/pyproject.toml": "[project]\nrequires-python = '>=3.13'"}

        self.assertEqual(evaluate(PYTHON, {**project, **pin}), "3.13")
        self.assertEqual(evaluate(PYTHON, {"a.txt": "six", **pin}, has_image=True), "3.12")
        self.assertEqual(evaluate(PYTHON, {"a.txt": "six", ".python-version": "anaconda3-2023.03"}), "3.12")

    def test_poetrys_forms_of_a_version_are_understood(self) -> None:
        for written, version in [("3.10.*", "3.10"), ("3.11.9", "3.11.9"), ("~2.7 || ~3.11", "3.11"), ("^3.7", "3.12")]:
            text = f"[tool.lint]\npython = '3.9'\n[tool.poetry.dependencies]\npython = '{written}'"
            self.assertEqual(evaluate(PYTHON, {"pyproject.toml": text}), version)


class GeneratedFilesTest(unittest.TestCase):
    def test_runs_get_egg_info_only_if_they_read_it(self) -> None:
        generated = "sorted(lab.keep_files('site', {common.TOP}))"
        build = "[common.write(name, '') for name in ['_version.py', 'lab.egg-info/PKG-INFO']]"
        expression = f"(lab := project.Project(), {build}, {generated})[-1]"
        files = {"pyproject.toml": "", ".code/lab.py": "", "lab.egg-info/old": ""}

        self.assertEqual(evaluate(expression, files), "['_version.py']")
        self.assertIn("PKG-INFO", evaluate(expression, {**files, "site/lab.egg-link": ""}))
