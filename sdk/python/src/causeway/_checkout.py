"""Leaves one version of a dataset in a folder, without deleting the user's own files, as `causeway data get` does."""

import hashlib
import logging
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from ._portable import NAMES_SHOWN, is_link

SPARED = (".git", ".causeway")


def remove_leftovers(root: Path, dataset: str, written: list[Path], deletes_all: bool) -> None:
    """Removes the unchanged files of the last download that this one has not `written`, and names all others."""
    state = Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"))
    record = state / "causeway/datasets" / f"{_hash(dataset, str(root.resolve()))}.txt"
    earlier: set[str] = set()
    with suppress(OSError):
        earlier = set(record.read_text().split())

    kept = []
    for path in sorted(set(_files(root)) - set(written)):
        if deletes_all or _stamp(root, path) in earlier:
            path.unlink()
            with suppress(OSError):
                for parent in path.relative_to(root).parents[:-1]:
                    (root / parent).rmdir()
        else:
            kept.append(str(path.relative_to(root)))

    if kept:
        message = "%d files are not part of this version, and are kept (delete=True removes them), such as %s"
        logging.getLogger("causeway").warning(message, len(kept), kept[:NAMES_SHOWN])

    # Without the record, the next download names these files instead of removing them.
    with suppress(OSError):
        record.parent.mkdir(parents=True, exist_ok=True)
        record.write_text("\n".join(_stamp(root, path) for path in written))


def _files(root: Path) -> Iterator[Path]:
    """The files and links below `root`."""
    for folder, folders, files in os.walk(root):
        folders[:] = [name for name in folders if name not in SPARED]
        links = [name for name in folders if is_link(Path(folder, name))]
        # The walk would enter a junction.
        folders[:] = [name for name in folders if name not in links]
        yield from (Path(folder, name) for name in files + links if name not in SPARED)


def _stamp(root: Path, path: Path) -> str:
    status = path.lstat()
    return _hash(str(path.relative_to(root)), status.st_size, status.st_mtime_ns)


def _hash(*facts: str | int) -> str:
    return hashlib.sha256(ascii(facts).encode()).hexdigest()
