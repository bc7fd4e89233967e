"""Three-way merge of a run's results into a user's folder: what was sent, what came back, and what is there now."""

import hashlib
import logging
import os
import time
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Self

from ._earlier import checkpoint_paths, record_fetched
from ._http import Connection
from ._index import FileIndex, folder_digest, link_digest
from .errors import ApiError
from .models import Json, Task

# A smaller difference between the clocks cannot be measured with a Date header.
SKEW_SECONDS_MIN = 3
NAME_BYTES_MAX = 220


@dataclass(frozen=True)
class Merge:
    """Decides where results go, so that they undo no local change."""

    root: Path
    sent: FileIndex
    # Whether the task was submitted from `root`.
    is_source: bool
    # By this machine's clock.
    submitted: float
    label: str
    checkpoint_paths: list[str]

    @classmethod
    def prepare(cls, connection: Connection, task: Task, root: Path, submitted: float | None) -> Self:
        """`submitted` is known if this client submitted the task."""
        if submitted is None:
            submitted = datetime.fromisoformat(task.raw["submitted_at"]).timestamp() + _skew(connection, task)
        sent = FileIndex()
        document: Json = {}
        # The inputs may be deleted, or hidden from this caller. Every recent local change then counts as a conflict.
        with suppress(ApiError):
            view = connection.call("GET", f"/v1/tasks/{task.id}/document")
            document = view["document"]
            sent = _sent_files(connection, document.get("inputs", []), view.get("stated_sha256", {}))
        return cls(root, sent, sent.source == folder_digest(root), submitted, task.id[-8:], checkpoint_paths(document))

    def record_checkpoint(self, written: list[Path]) -> None:
        """Records the outputs with which a later run would start. What the user sent remains the user's."""
        created = [path for path in written if path.relative_to(self.root).as_posix() not in self.sent.items]
        for place in self.checkpoint_paths:
            record_fetched(self.root / place, created)

    def destination(self, draft: Path, place: Path) -> Path | None:
        """Where the complete `draft` of `place` goes, or None to discard it."""
        _, sent = self.sent.items.get(place.relative_to(self.root).as_posix(), (0, None))
        # Elsewhere, a file that differs from what was sent may just be an older result. On Windows, ctime is the birth.
        status = place.lstat() if os.path.lexists(place) else None
        is_recent = status and max(status.st_ctime, status.st_mtime if os.name == "nt" else 0) >= self.submitted
        if not (is_recent or (self.is_source and sent)):
            return place
        if (returned := _digest_at(draft)) == sent:
            return None
        if _digest_at(place) in (None, sent, returned):
            return place
        name = f"{os.fsdecode(os.fsencode(place.name)[:NAME_BYTES_MAX])}.from-{self.label}"
        other, number = place.with_name(name), 1
        while _digest_at(other) not in (None, returned):
            number += 1
            other = place.with_name(f"{name}-{number}")
        message = "%r changed here after the submission and is kept; the run's version is %r"
        logging.getLogger("causeway").warning(message, str(place), str(other))
        return other


def _digest_at(path: Path) -> str | None:
    if path.is_symlink():
        return link_digest(os.readlink(path))
    if not path.is_file():
        return None
    with path.open("rb") as file:
        return "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()


def _skew(connection: Connection, task: Task) -> float:
    """How many seconds this machine's clock is ahead of the node's."""
    asked = time.time()
    with connection.open("GET", f"/v1/tasks/{task.id}") as response:
        date: str | None = response.headers.get("date")
    at_node = parsedate_to_datetime(date).timestamp() if date else asked
    return asked - at_node if max(asked - at_node, at_node - time.time()) > SKEW_SECONDS_MIN else 0


def _sent_files(connection: Connection, inputs: list[Json], stated_sha256: dict[str, str]) -> FileIndex:
    for entry in reversed(inputs):
        if entry.get("folder") and entry["path"] == ".":
            with connection.open("GET", f"/v1/artifacts/{entry['digest']}") as response:
                if index := FileIndex.read(response.iter_bytes()):
                    return index

    digests = {entry["path"]: entry["digest"] for entry in inputs if entry.get("digest")}
    return FileIndex(items={path: (0, stated_sha256.get(digest, digest)) for path, digest in digests.items()})
