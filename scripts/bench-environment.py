#!/usr/bin/env python3
"""Measures the time from `causeway run --environment FILE` to the program's first line, after an edit of the program.

    scripts/bench-environment.py examples/trainer/requirements.txt [OPTION OF RUN]...

It uses the `causeway` on PATH and its current context. The first run builds the environment if necessary, and is not
counted. The program prints before it imports anything. The build's bill is shown, and a second build is an error.
"""

import json
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

EDITS = 5


def run(folder: Path, options: list[str], edit: int) -> tuple[float, str | None]:
    """Returns the seconds until the first line, and the build that the run waited for."""
    marker = f"first line of edit {edit}"
    (folder / "main.py").write_text(f"print({marker!r}, flush=True)\n")
    command = ["causeway", "run", "-v", *options, "--", "python3", "main.py"]

    seconds = None
    build = None
    began = time.monotonic()
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        for line in process.stdout or ():
            elapsed = time.monotonic() - began
            print(f"{elapsed:8.2f}  {line}", end="", file=sys.stderr)
            if marker in line and seconds is None:
                seconds = elapsed
            if found := re.search(r"task (\w+) builds the environment", line):
                build = found[1]

    if process.returncode != 0 or seconds is None:
        sys.exit(f"run {edit} failed")
    return seconds, build


def main() -> None:
    if len(sys.argv) < 2 or not Path(sys.argv[1]).is_file():
        sys.exit(__doc__)
    file = Path(sys.argv[1])
    options = ["--environment", file.name, *sys.argv[2:]]

    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(file, folder)
        seconds, build = run(Path(folder), options, 0)
        print(f"first run: {seconds:.2f} s", flush=True)
        if build:
            bill = json.loads(subprocess.check_output(["causeway", "cost", build, "-o", "json"]))
            print(f"its build: {bill['run_ms']} ms, with {bill['chip_ms']} ms of chip time", flush=True)

        times = []
        for edit in range(1, EDITS + 1):
            seconds, build = run(Path(folder), options, edit)
            if build:
                sys.exit(f"edit {edit} built the environment again")
            times.append(seconds)

    listed = ", ".join(f"{seconds:.2f}" for seconds in times)
    print(f"after an edit: {listed} s; median {statistics.median(times):.2f} s")


if __name__ == "__main__":
    main()
