"""Runs the `causeway` program to send folders and to follow addresses, so that its rules are the only ones.

`node/interfaces/commands/src/task/files/for_sdk.rs` describes the exchange with a `Sender`.
"""

import importlib.metadata
import json
import logging
import os
import shutil
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from ._http import Connection
from .errors import ApiError, CausewayError, Unreachable
from .models import Json

REMEDY = "install the SDK's wheel for this system, which has it, or put `causeway` of the same release on PATH"
# These would make the program choose another node or login than the client's.
SELECTORS = ("CAUSEWAY_CONTEXT", "CAUSEWAY_REGION", "CAUSEWAY_DATA_DIR", "CAUSEWAY_API_KEY_FILE", "CAUSEWAY_PROJECT")
# For each of the program's exit codes that means a refusal, the status and code that the node gives it.
REFUSALS = {3: (404, "not_found"), 4: (403, "forbidden"), 5: (409, "conflict")}


def in_wheel() -> Path | None:
    """The program that came in the SDK's wheel."""
    try:
        files = importlib.metadata.files("causeway-sdk") or []
    except importlib.metadata.PackageNotFoundError:
        return None

    paths = (Path(str(file.locate())) for file in files if file.name in ("causeway", "causeway.exe"))
    return next(filter(Path.is_file, paths), None)


def find() -> Path | str | None:
    return in_wheel() or shutil.which("causeway")


def run(connection: Connection, verb: str, *arguments: str) -> bytes:
    """Runs a command with the client's login, and returns the JSON that it prints. Its warnings are logged."""
    program = find()
    if program is None:
        raise CausewayError(f"this call needs the `causeway` program: {REMEDY}")

    command = [program, "-o", "json", verb, *arguments]
    try:
        done = subprocess.run(
            command, env=_variables(connection), stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
    except OSError as error:
        raise CausewayError(f"cannot run {program}: {error}; {REMEDY}") from error

    notes, _, failure = ("\n" + done.stderr.decode(errors="replace")).partition("\nerror: ")
    for note in notes.splitlines():
        if note.startswith("warning: "):
            logging.getLogger("causeway").warning("%s", note.removeprefix("warning: "))
    if done.returncode == 0:
        return done.stdout

    detail = failure.strip() or f"{program} ended with exit code {done.returncode}: {notes.strip()}"
    if refusal := REFUSALS.get(done.returncode):
        status, code = refusal
        raise ApiError(status, {"code": code, "detail": detail})
    raise Unreachable(detail) if detail.startswith("cannot reach the node") else CausewayError(detail)


class Sender:
    """One run of the program. It reads the files for `request`, and uploads them if `upload` is called."""

    def __init__(self, connection: Connection) -> None:
        program = find()
        if program is None:
            raise CausewayError(f"sending a folder or an environment's files needs the `causeway` program: {REMEDY}")

        self._program = program
        self._notes = tempfile.TemporaryFile()  # noqa: SIM115
        self._reported_bytes = 0
        try:
            self._process = subprocess.Popen(
                [program, "task", "send-for-sdk"],
                env=_variables(connection),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._notes,
            )
        except OSError as error:
            self._notes.close()
            raise CausewayError(f"cannot run {program}: {error}; {REMEDY}") from error

    def request(self, kind: str, **fields: object) -> Json:
        return dict(self._exchange({kind: fields})[kind])

    def upload(self) -> None:
        self._exchange({})

    def close(self) -> None:
        # It may still be reading or uploading, if the caller was interrupted.
        self._process.kill()
        with suppress(OSError):
            self._process.communicate()
        self._notes.close()

    def _exchange(self, message: Json) -> Json:
        assert self._process.stdin is not None
        assert self._process.stdout is not None

        # If the program has ended, its notes show why.
        with suppress(OSError):
            self._process.stdin.write(json.dumps(message, default=os.fspath).encode() + b"\n")
            self._process.stdin.flush()
        line = self._process.stdout.readline()
        notes = self._new_notes()

        if not line:
            raise CausewayError(f"{self._program} did not send the files: {' '.join(notes[:1])}; {REMEDY}")
        for note in notes:
            logging.getLogger("causeway").warning("%s", _for_sdk(note.removeprefix("warning: ")))

        reply: Json = json.loads(line)
        if problem := reply.get("problem"):
            raise ApiError(problem["status"], problem)
        if error := reply.get("error"):
            text = _for_sdk("\n".join(filter(None, [error["message"], error["hint"]])))
            raise Unreachable(text) if error["is_unreachable"] else CausewayError(text)
        return reply

    def _new_notes(self) -> list[str]:
        """The program waits meanwhile, and afterwards writes at the position that this leaves."""
        self._notes.seek(self._reported_bytes)
        text = self._notes.read()
        self._reported_bytes += len(text)
        return text.decode(errors="replace").splitlines()


def _variables(connection: Connection) -> dict[str, str]:
    variables = {name: value for name, value in os.environ.items() if name not in SELECTORS}
    variables["CAUSEWAY_ADDR"] = connection.nodes.selected
    variables["CAUSEWAY_TOKEN"] = connection.token

    if project := connection.http.headers.get("X-Project"):
        variables["CAUSEWAY_PROJECT"] = project
    if connection.ca_file:
        variables["CAUSEWAY_CA_FILE"] = connection.ca_file
    return variables


def _for_sdk(text: str) -> str:
    """Names the SDK's arguments in place of the command line's options."""
    return text.replace("--follow-links", "follow_links=True").replace(" or with --input", "")
