"""Saves outputs into a folder. They come from another region, so nothing may be written outside that folder."""

import hashlib
import os
import secrets
import shutil
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import IO

from .errors import CausewayError
from .models import Artifact


def save(artifact: Artifact, chunks: Iterable[bytes], root: Path) -> list[Path]:
    """Verifies an output and writes it below `root`. Returns the files and links that it wrote."""
    if artifact.unpack_into is None:
        path = _place(root, artifact.path)
        with _replacing(path, 0o777 if artifact.executable else 0o666) as file:
            _receive(artifact, chunks, file)
        return [path]
    with tempfile.TemporaryFile(dir=root) as file:
        _receive(artifact, chunks, file)
        file.seek(0)
        with tarfile.open(fileobj=file, mode="r:") as archive:
            return list(_unpack(archive, root, artifact.unpack_into))


def _receive(artifact: Artifact, chunks: Iterable[bytes], file: IO[bytes]) -> None:
    found = hashlib.sha256()
    for chunk in chunks:
        found.update(chunk)
        file.write(chunk)
    if f"sha256:{found.hexdigest()}" != artifact.digest:
        raise CausewayError(f"the output {artifact.path!r} does not match its digest")


def _unpack(archive: tarfile.TarFile, root: Path, into: str) -> Iterator[Path]:
    _place(root, into).mkdir(exist_ok=True)
    for entry in archive:
        name = str(PurePosixPath(into, entry.name))
        path = _place(root, name)
        if entry.isdir():
            path.mkdir(entry.mode & 0o777 | 0o700, exist_ok=True)
            continue
        if entry.issym():
            _check_link(name, entry.linkname)
            path.unlink(missing_ok=True)
            path.symlink_to(entry.linkname)
        elif (entry.isfile() or entry.islnk()) and (content := archive.extractfile(entry)):
            with _replacing(path, entry.mode & 0o777) as file:
                shutil.copyfileobj(content, file)
            if entry.mtime:
                os.utime(path, (entry.mtime, entry.mtime))
        else:
            raise CausewayError(f"the output {name!r} is not a file, a folder or a link")
        yield path


def _check_link(name: str, target: str) -> None:
    """Allows `..` only at the start, where it climbs real folders, so that no chain of links can leave."""
    parts = PurePosixPath(target).parts
    climbs = parts.count("..")
    if target.startswith("/") or ".." in parts[climbs:] or climbs >= len(PurePosixPath(name).parts):
        raise CausewayError(f"the output {name!r} is a link that leaves the folder")


def _place(root: Path, name: str) -> Path:
    """Creates the folders above `name`, without following links, and returns its path."""
    relative = PurePosixPath(name)
    if relative.is_absolute() or ".." in relative.parts:
        raise CausewayError(f"the output {name!r} leaves the folder")
    folder = root
    for part in relative.parts[:-1]:
        folder /= part
        if folder.is_symlink():
            raise CausewayError(f"the output {name!r} would be written through the link {folder}")
        folder.mkdir(exist_ok=True)
    return root / relative


@contextmanager
def _replacing(path: Path, mode: int) -> Iterator[IO[bytes]]:
    """Yields a new file that replaces `path` once it is complete. The umask applies to `mode`."""
    draft = path.with_name(f".causeway-{secrets.token_hex(8)}")
    try:
        with open(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            yield file
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
