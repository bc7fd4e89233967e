"""The client."""

import codecs
import json
import os
import tempfile
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

from ._http import Connection
from ._inputs import Inputs
from ._outputs import save
from .errors import ApiError, CausewayError, TaskFailed, WaitTimeout
from .models import Artifact, Json, LogEntry, Plan, Stream, Task

Document = Mapping[str, Any] | str | os.PathLike[str]
"""A task document, or the path of a YAML or JSON file that has one."""

DOCUMENT_BYTES_MAX = 128 << 10


class Client:
    """A client of one node.

    Arguments default to CAUSEWAY_ADDR, CAUSEWAY_TOKEN, CAUSEWAY_PROJECT and CAUSEWAY_CA_FILE, and then to the context
    that `causeway login` saved. A task is given as a `Task`, or by its id, short id or name.
    """

    def __init__(
        self,
        address: str | None = None,
        token: str | None = None,
        *,
        project: str | None = None,
        ca_file: str | None = None,
    ) -> None:
        self._connection = Connection(address, token, project, ca_file)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._connection.http.close()

    def plan(self, document: Document) -> Plan:
        """Asks the regions for offers. Nothing is uploaded or submitted."""
        with self._prepared(document) as (resolved, _):
            return Plan.parse(self._connection.call("POST", "/v1/plans", json=resolved))

    def submit(self, document: Document, *, plan: Plan | None = None, idempotency_key: str | None = None) -> Task:
        """Uploads the local inputs and submits a task, exactly as in `plan` if that is given.

        Paths are relative to the document's file, or to the current folder. Repeating a submission with the same
        `idempotency_key` returns the same task.
        """
        with self._prepared(document) as (resolved, inputs):
            inputs.upload(self._connection)
        headers = {"Idempotency-Key": idempotency_key or uuid.uuid4().hex}
        params = {"plan": plan.id} if plan else {}
        return Task.parse(self._connection.call("POST", "/v1/tasks", json=resolved, headers=headers, params=params))

    def get(self, task: Task | str) -> Task:
        """Returns a task's current status."""
        return Task.parse(self._connection.call("GET", _path(task)))

    def cancel(self, task: Task | str) -> Task:
        """Asks a task to stop, and returns at once."""
        return Task.parse(self._connection.call("POST", _path(task) + "/cancel", json={}))

    def wait(self, task: Task | str, *, timeout: float | None = None, check: bool = True) -> Task:
        """Waits for a task's end, for at most `timeout` seconds. With `check`, raises `TaskFailed` unless it succeeds."""
        began = time.monotonic()
        while not (task := self.get(task)).ended:
            waited = time.monotonic() - began
            if timeout is not None and waited >= timeout:
                raise WaitTimeout(f"task {task.id} is still {task.state} after {timeout} s")
            time.sleep(min(0.05 + waited / 10, 2.0))
        if check and task.state != "succeeded":
            raise TaskFailed(task)
        return task

    def log_entries(
        self, task: Task | str, *, stream: Stream | None = None, tail: int | None = None, follow: bool = False
    ) -> Iterator[LogEntry]:
        """Yields what a task wrote, by default to both streams. With `follow`, continues until the task ends."""
        path = _path(self.get(task)) + "/logs:merged"
        params: Json = {name: value for name, value in [("stream", stream), ("tail", tail)] if value is not None}
        if not follow:
            with self._connection.open("GET", path, params=params) as response:
                yield from (LogEntry.parse(json.loads(line)) for line in response.iter_lines() if line)
            return
        for kind, data in self._connection.events(path, {**params, "follow": True}):
            if kind == "end":
                return
            if kind == "log":
                yield LogEntry.parse(data)

    def logs(self, task: Task | str, *, stream: Stream | None = None, tail: int | None = None) -> str:
        """Returns a task's log so far, or its last `tail` lines, decoded as UTF-8."""
        return "".join(_decoded(self.log_entries(task, stream=stream, tail=tail)))

    def follow(self, task: Task | str, *, stream: Stream | None = None, tail: int | None = None) -> Iterator[str]:
        """Yields the text of a task's log as it is written, until the task ends."""
        return _decoded(self.log_entries(task, stream=stream, tail=tail, follow=True))

    def artifacts(self, task: Task | str) -> list[Artifact]:
        """Lists an ended task's outputs, once the node has them."""
        while True:
            try:
                page = self._connection.call("GET", _path(task) + "/artifacts", params={"wait": True})
                return [Artifact.parse(item) for item in page["items"]]
            except ApiError as error:
                if error.reason != "busy":
                    raise

    def outputs(self, task: Task | str, folder: str | os.PathLike[str]) -> list[Path]:
        """Downloads an ended task's outputs into `folder`, also if it failed. Returns the files that it wrote."""
        task, root = self.get(task), Path(folder)
        if not task.ended:
            raise CausewayError(f"task {task.id} is still {task.state}: wait for it first")
        written: list[Path] = []
        try:
            root.mkdir(parents=True, exist_ok=True)
            for artifact in self.artifacts(task):
                with self._connection.open("GET", f"/v1/artifacts/{artifact.digest}") as response:
                    written += save(artifact, response.iter_bytes(), root)
        except OSError as error:
            raise CausewayError(f"cannot save an output: {error}") from error
        return written

    @contextmanager
    def _prepared(self, document: Document) -> Iterator[tuple[Json, Inputs]]:
        """The node parses the document, so that the SDK accepts exactly the forms that the CLI does."""
        if isinstance(document, Mapping):
            text, base = json.dumps(dict(document), default=os.fspath, ensure_ascii=False), Path()
        else:
            text, base = _read(Path(document)), Path(document).parent
        parsed = self._connection.call("POST", "/v1/tasks:validate", json={"text": text})
        if not parsed.get("document"):
            error = parsed["errors"][0]
            place = "" if isinstance(document, Mapping) else f"{document}: line {error.get('line')}: "
            message = error["message"].removeprefix(f"line {error.get('line')}: ")
            raise ApiError(422, {"code": "invalid", "reason": "invalid_task", "detail": place + message})
        with tempfile.TemporaryDirectory() as scratch:
            inputs = Inputs(base, Path(scratch))
            yield inputs.resolve(parsed["document"]), inputs


def _path(task: Task | str) -> str:
    return "/v1/tasks/" + quote(task.id if isinstance(task, Task) else task, safe="")


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            content = file.read(DOCUMENT_BYTES_MAX + 1)
    except OSError as error:
        raise CausewayError(f"cannot read the task document: {error}") from error
    if len(content) > DOCUMENT_BYTES_MAX:
        raise CausewayError(f"{path} is larger than {DOCUMENT_BYTES_MAX} bytes")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    for encoding in ["utf-16"] if is_utf16 else ["utf-8-sig", "gb18030"]:
        try:
            return content.decode(encoding)
        except UnicodeDecodeError:
            continue
    raise CausewayError(f"{path} is not UTF-8, UTF-16 or GB18030 text")


def _decoded(entries: Iterator[LogEntry]) -> Iterator[str]:
    decoders = {stream: codecs.getincrementaldecoder("utf-8")("replace") for stream in ("stdout", "stderr")}
    for entry in entries:
        yield decoders[entry.stream].decode(entry.data)
