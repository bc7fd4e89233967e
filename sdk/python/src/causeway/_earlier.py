"""The files of a `workdir` that an earlier run has probably written: its checkpoint.

A program that finds them may skip its training and return the earlier model. But a `workdir` may also provide a first
state on purpose. To tell the two apart, a download of outputs records the files that it wrote into a checkpoint's
place, in `$XDG_STATE_HOME/causeway/fetched`. A place that holds nothing else is not sent.
"""

import json
import os
from contextlib import suppress
from pathlib import Path

from ._index import folder_digest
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


def fetched_checkpoints(root: Path, document: Json, fresh: bool | None) -> list[str]:
    """The places of the checkpoint whose files the `workdir` at `root` does not send."""
    places = checkpoint_paths(document)
    if fresh is not None:
        return places if fresh else []
    return [place for place in places if _is_fetched(root / place)]


def _is_fetched(place: Path) -> bool:
    stamps = _recorded(place)
    if not stamps:
        return False

    paths = place.rglob("*") if place.is_dir() else filter(os.path.lexists, [place])
    files = {path.relative_to(place).as_posix(): path for path in paths if path.is_symlink() or not path.is_dir()}
    return all(name in PLACEHOLDERS or stamps.get(name) == _stamp(file) for name, file in files.items())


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
