"""Running commands and daemons, and waiting for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
Word = str | int | Path

COMMAND_TIMEOUT_S = 600


class Failure(Exception):
    """The marathon cannot go on, or a check failed."""


class CommandFailure(Failure):
    """A command exited with an error."""


def run(*words: Word) -> str:
    """Returns the command's standard output."""
    command = [str(word) for word in words]
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT_S
    )
    if done.returncode != 0:
        raise CommandFailure(f"`{' '.join(command)}` exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def spawn(log: Path, *words: Word) -> subprocess.Popen[bytes]:
    command = [str(word) for word in words]
    with log.open("ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)


def wait_for(what: str, probe: Callable[[], T | None], timeout_s: float = 180) -> T:
    """Polls until `probe` returns a true value. A command that fails is tried again."""
    deadline = time.monotonic() + timeout_s
    pause_s = 0.25
    while True:
        detail = ""
        try:
            if value := probe():
                return value
        except CommandFailure as error:
            detail = f": {error}"

        if time.monotonic() > deadline:
            raise Failure(f"waited {timeout_s:.0f} s for {what}{detail}")
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, 2)
