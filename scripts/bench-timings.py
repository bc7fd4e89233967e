#!/usr/bin/env python3
"""Runs the Rust tests that call `timing::record`, one at a time, and compares each figure with its target.

bench-timings.py [PATH...]    only the calls in these files or folders

The tests are found in the sources: a call belongs to the test that contains it, or to the tests that reach its function.
The exit code is 1 if a figure misses its target, a test fails, or a call recorded nothing. Use an idle machine.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
FUNCTION = re.compile(r"\s*(?:pub\S* )?(?:async )?fn (\w+)")
TEST_ATTRIBUTE = re.compile(r"#\[(?:tokio::)?test\b")


class Line(NamedTuple):
    path: str
    number: int

    def __str__(self) -> str:
        return f"{self.path}:{self.number}"


class Function(NamedTuple):
    name: str
    is_test: bool


class Figure(NamedTuple):
    call: str  # FILE:LINE
    took_s: float
    target_s: float
    what: str


def search(pattern: str, paths: list[str]) -> list[Line]:
    """The lines of Rust code, without comments, that match."""
    command = ["git", "grep", "--untracked", "--line-number", "--extended-regexp", pattern, "--", *paths]
    found = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)

    matches = (line.split(":", 2) for line in found.stdout.splitlines())
    return [
        Line(path, int(number))
        for path, number, text in matches
        if path.endswith(".rs") and not text.lstrip().startswith("//")
    ]


def function_at(line: Line) -> Function | None:
    """The last function that begins at or above the line."""
    above = (ROOT / line.path).read_text().splitlines()[: line.number]
    while above:
        if signature := FUNCTION.match(above.pop()):
            is_test = False
            while above and above[-1].lstrip().startswith(("#[", "//")):
                is_test |= bool(TEST_ATTRIBUTE.search(above.pop()))
            return Function(signature[1], is_test)
    return None


def tests_that_reach(call: Line) -> set[str]:
    """Follows the uses of helper functions within the call's file."""
    functions: set[Function] = set()
    pending = [call]
    while pending:
        function = function_at(pending.pop())
        if function and function not in functions:
            functions.add(function)
            if not function.is_test:
                pending += search(rf"\b{function.name}\b", [call.path])

    return {function.name for function in functions if function.is_test}


def run(tests: set[str]) -> tuple[bool, list[Figure]]:
    """Returns whether all tests passed, and what they recorded."""
    nextest = Path(subprocess.check_output([ROOT / "scripts/nextest.sh"], text=True).strip())
    names = "|".join(sorted(tests))
    command = ["scripts/cargo.py", "nextest", "run", "--workspace", "--test-threads=1"]
    command += ["--filterset", f"test(/(^|::)({names})$/)"]

    with tempfile.NamedTemporaryFile("r") as timings:
        variables = {"CAUSEWAY_TIMINGS": timings.name, "PATH": f"{os.environ['PATH']}:{nextest.parent}"}
        has_passed = subprocess.call(command, cwd=ROOT, env=os.environ | variables) == 0
        rows = [line.split("\t", 3) for line in timings.read().splitlines()]

    return has_passed, [Figure(call, float(took), float(target), what) for call, took, target, what in rows]


def report(calls: list[Line], figures: list[Figure]) -> bool:
    """Prints the table, and returns whether every call recorded figures and all met their targets."""
    print(f"{'':6}  {'took':>12}  {'target':>12}")
    for figure in figures:
        verdict = "ok" if figure.took_s <= figure.target_s else "MISSED"
        print(f"{verdict:6}  {figure.took_s * 1000:9.1f} ms  {figure.target_s * 1000:9.1f} ms  {figure.what}")

    recorded = {figure.call for figure in figures}
    silent = [call for call in calls if str(call) not in recorded]
    for call in silent:
        print(f"{call} recorded nothing: its test failed, is ignored, or is in another file")

    return not silent and all(figure.took_s <= figure.target_s for figure in figures)


def main() -> None:
    calls = search(r"\btiming::record\(", sys.argv[1:])
    tests = {test for call in calls for test in tests_that_reach(call)}
    if not tests:
        sys.exit("found no test that calls timing::record")

    has_passed, figures = run(tests)
    is_on_target = report(calls, figures)
    sys.exit(0 if has_passed and is_on_target else 1)


if __name__ == "__main__":
    main()
