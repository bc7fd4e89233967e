"""The files of a `workdir` that an earlier run has probably written: a checkpoint, and folders of outputs.

A program that finds them may skip its training and return the earlier model. But a `workdir` may also provide a first
state on purpose. To tell the two apart, a download of outputs records the files that it wrote into a checkpoint's
place, in `$XDG_STATE_HOME/causeway/fetched`. A place that holds nothing else is not sent.
"""

import json
import logging
import os
import stat
from contextlib import suppress
from pathlib import Path

from ._folders import Entry
from ._index import folder_digest
from ._portable import NAMES_SHOWN
from .models import Json

PLACEHOLDERS = (".gitkeep", ".gitignore", ".keep", ".causewayignore")


def checkpoint_paths(document: Json) -> list[str]:
    """The places of a document's checkpoint, unless that is the whole working folder."""
    checkpoint = document.get("checkpoint") or {}
    return [path for path in checkpoint.get("paths") or [checkpoint.get("path", ".")] if path != "."]


def record_fetched(place: Path, files: list[Path]) -> None:
    """Records those of a run's outputs that are in `place`. If that fails, they are later sent with a warning."""
    fetched = [file for file in files if file.is_relative_to(place)]
    if not fetched:
        return

    with suppress(OSError, RuntimeError):
        stamps = {name: stamp for name, stamp in _recorded(place).items() if os.path.lexists(place / name)}
        stamps |= {file.relative_to(place).as_posix(): _stamp(file) for file in fetched}

        record = _record_of(place)
        record.parent.mkdir(parents=True, exist_ok=True)
        record.write_text(json.dumps(stamps))


def without_earlier_files(root: Path, entries: list[Entry], document: Json, fresh: bool | None) -> list[Entry]:
    """Returns the entries of the `workdir` to send, and warns of those that are left out or may be stale."""
    logger = logging.getLogger("causeway")
    checkpoints = checkpoint_paths(document)

    for name in checkpoints:
        place = root / name
        files = _files_in(place, entries)
        if not files or fresh is False:
            continue

        if fresh or _are_fetched(place, files):
            entries = [entry for entry in entries if not _is_content(place, entry)]
            message = "the local checkpoint is not sent: %s; to start from it, pass fresh=False or name it as an input"
        else:
            message = "the run starts with the local checkpoint: %s; to start without it, pass fresh=True"
        logger.warning(message, _some_of(root, files))

    places = [root / output["path"] for output in document.get("outputs", [])]
    outputs = {file for place in places for file in _files_in(place, entries) if file != place}
    stale = sorted(file for file in outputs if not any(file.is_relative_to(root / name) for name in checkpoints))
    if stale and fresh is not False:
        message = "the run starts with local files in its outputs: %s; to start fresh, list them in .causewayignore"
        logger.warning(message, _some_of(root, stale))
    return entries


def _is_content(place: Path, entry: Entry) -> bool:
    """Whether the entry is in `place`, and does more than make that folder exist."""
    if entry.path == place:
        return not stat.S_ISDIR(entry.status.st_mode)

    is_inside = str(entry.path).startswith(os.path.join(place, ""))
    return is_inside and not (entry.path.name in PLACEHOLDERS and entry.path.parent == place)


def _files_in(place: Path, entries: list[Entry]) -> list[Path]:
    if not os.path.lexists(place):
        return []
    return [entry.path for entry in entries if not stat.S_ISDIR(entry.status.st_mode) and _is_content(place, entry)]


def _are_fetched(place: Path, files: list[Path]) -> bool:
    stamps = _recorded(place)
    return all(stamps.get(file.relative_to(place).as_posix()) == _stamp(file) for file in files)


def _stamp(file: Path) -> list[int]:
    """Changes when a file is edited or replaced, also by `download_checkpoint` with the same content."""
    status = file.lstat()
    return [status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns]


def _recorded(place: Path) -> Json:
    try:
        return dict(json.loads(_record_of(place).read_text()))
    except (OSError, RuntimeError, TypeError, ValueError):
        return {}


def _record_of(place: Path) -> Path:
    """Raises RuntimeError if the user has no home."""
    state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state")
    return state / "causeway/fetched" / folder_digest(place).removeprefix("sha256:")


def _some_of(root: Path, files: list[Path]) -> str:
    names = ", ".join(repr(file.relative_to(root).as_posix()) for file in files[:NAMES_SHOWN])
    return names + (f" and {len(files) - NAMES_SHOWN} more" if len(files) > NAMES_SHOWN else "")
