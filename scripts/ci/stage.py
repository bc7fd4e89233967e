#!/usr/bin/env python3
"""Usage: stage.py NAME COMMAND...   Runs one stage of the tests or checks, and reports its time.

Processes that the stage leaves behind are named and killed, even if they have left its session. If CAUSEWAY_STAGES
names a folder, the output is also kept there for `summary.py`, as NAME.passed or NAME.failed.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import IO

PR_SET_CHILD_SUBREAPER = 36
# How long leftover processes may take to exit by themselves, and then to die.
EXIT_TIMEOUT_S = 2
KILL_TIMEOUT_S = 10


def children() -> list[int]:
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            parent = stat.read_bytes().rpartition(b")")[2].split()[1]
            if int(parent) == os.getpid():
                found.append(int(stat.parent.name))
    return found


def reap_all(timeout_s: float) -> bool:
    """Returns whether no child is left."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        try:
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                time.sleep(0.02)
        except ChildProcessError:
            return True
    return False


def thaw(pid: int) -> None:
    """On cgroup v1, a frozen run does not die until it is thawed."""
    for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
        _, controllers, group = line.split(":", 2)
        state = Path(f"/sys/fs/cgroup/freezer{group}/freezer.state")
        if controllers == "freezer" and state.exists() and state.read_text().strip() != "THAWED":
            state.write_text("THAWED")


def kill_leftovers() -> list[str]:
    """Returns their command lines. The children of a killed process become ours, and die in the next round."""
    killed: dict[int, str] = {}
    reap_all(EXIT_TIMEOUT_S)

    deadline = time.monotonic() + KILL_TIMEOUT_S
    while not reap_all(0.1) and time.monotonic() < deadline:
        for pid in children():
            with contextlib.suppress(OSError):
                line = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").replace("\0", " ")
                killed.setdefault(pid, line[:200])
                os.kill(pid, signal.SIGKILL)
                thaw(pid)
    return list(killed.values())


def copy_lines(source: IO[bytes], kept: list[bytes]) -> None:
    for line in source:
        kept.append(line)
        os.write(sys.stdout.fileno(), line)


def wait_for(process: subprocess.Popen[bytes]) -> bool:
    """Reaps orphans until the process ends, and returns whether it succeeded."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the terminal sends it to the command too
    signal.signal(signal.SIGTERM, lambda *_: os.kill(process.pid, signal.SIGTERM))
    while True:
        pid, status = os.wait()
        if pid == process.pid:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            return status == 0


def main() -> int:
    name, *command = sys.argv[1:]
    if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        sys.exit("stage: cannot adopt the orphans of the command")

    # A stage uses all cores, not a share of make's job slots.
    variables = {**os.environ, "MAKEFLAGS": "", "MFLAGS": ""}
    folder = variables.pop("CAUSEWAY_STAGES", None)

    began = time.monotonic()
    process = subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    output: list[bytes] = []
    copier = threading.Thread(target=copy_lines, args=(process.stdout, output), daemon=True)
    copier.start()

    passed = wait_for(process)
    report = [f"left behind by {name}, and killed: {line}" for line in kill_leftovers()]
    if survivors := children():
        report.append(f"{name} left processes that cannot be killed: {survivors}")
        passed = False
    copier.join(KILL_TIMEOUT_S)

    cpu_s = os.times().children_user + os.times().children_system
    report.append(f"time: {time.monotonic() - began:5.0f} s, CPU {cpu_s:5.0f} s: {name}")
    text = "\n".join(report)
    print(text, flush=True)

    if folder:
        log = Path(folder, f"{name}.{'passed' if passed else 'failed'}")
        log.write_bytes(b"".join(output) + f"\n{text}\n".encode())
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
