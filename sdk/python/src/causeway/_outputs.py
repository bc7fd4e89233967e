"""Saves outputs into a folder. They come from another region, so nothing may be written outside that folder."""

import hashlib
import os
import secrets
import shutil
import struct
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import IO

from . import _portable
from ._merge import Merge
from ._portable import Names, is_link, is_safe_link
from .errors import CausewayError
from .models import Artifact


def save(
    artifact: Artifact,
    chunks: Iterable[bytes],
    root: Path,
    names: Names,
    merge: Merge | None = None,
    chunk_list: bytes = b"",
    only: str = ".",
) -> list[Path]:
    """Verifies an output and writes it below `root`. Returns the places of its files and links.

    An archive is verified by its `chunk_list`, if that is given, and otherwise by its digest. Of an archive, `only`
    this file or folder is written.
    """
    if artifact.unpack_into is None:
        names.add_file(artifact.path)
        path = _place(root, artifact.path, names)
        with _draft(path) as draft:
            with _create(draft, 0o777 if artifact.executable else 0o666) as file:
                _receive(artifact, chunks, file)
            return _commit(draft, path, merge)
    with tempfile.TemporaryFile(dir=root) as file:
        if chunk_list:
            _receive_listed(artifact, chunks, chunk_list, file)
        else:
            _receive(artifact, chunks, file)
        file.seek(0)
        with tarfile.open(fileobj=file, mode="r:") as archive:
            return list(_unpack(archive, root, artifact.unpack_into, names, merge, only))


def _receive(artifact: Artifact, chunks: Iterable[bytes], file: IO[bytes]) -> None:
    found = hashlib.sha256()
    for chunk in chunks:
        found.update(chunk)
        file.write(chunk)
    if f"sha256:{found.hexdigest()}" != artifact.digest:
        raise CausewayError(f"the output {artifact.path!r} does not match its digest")


def _receive_listed(artifact: Artifact, chunks: Iterable[bytes], chunk_list: bytes, file: IO[bytes]) -> None:
    mismatch = CausewayError(f"the output {artifact.path!r} does not match its list of chunks")
    received = iter(chunks)
    pending = bytearray()

    for digest, size_bytes in struct.iter_unpack(">32sI", chunk_list):
        while len(pending) < size_bytes and (more := next(received, None)) is not None:
            pending += more

        content = pending[:size_bytes]
        del pending[:size_bytes]
        if hashlib.sha256(content).digest() != digest:
            raise mismatch
        file.write(content)

    if pending or any(received):
        raise mismatch


def _unpack(
    archive: tarfile.TarFile, root: Path, into: str, names: Names, merge: Merge | None, only: str
) -> Iterator[Path]:
    entries = [entry for entry in archive if only == "." or PurePosixPath(into, entry.name).is_relative_to(only)]
    for entry in entries:
        if not entry.isdir():
            names.add_file(str(PurePosixPath(into, entry.name)))

    _place(root, into, names).mkdir(exist_ok=True)
    for entry in entries:
        name = str(PurePosixPath(into, entry.name))
        path = _place(root, name, names)
        if entry.isdir():
            path.mkdir(entry.mode & 0o777 | 0o700, exist_ok=True)
            continue
        # A hard link to itself carries the mode of a file that was written before.
        if entry.islnk() and entry.linkname == entry.name and path.is_file() and not path.is_symlink():
            if not _portable.IS_WINDOWS:
                path.chmod(path.stat().st_mode & 0o666 & entry.mode | entry.mode & 0o111 | 0o400)
            continue
        with _draft(path) as draft:
            if entry.issym():
                if not is_safe_link(entry.linkname, len(PurePosixPath(name).parts) - 1):
                    raise CausewayError(f"the output {name!r} is a link that leaves the folder")
                _link(draft, entry.linkname, name, names)
            elif (entry.isfile() or entry.islnk()) and (content := archive.extractfile(entry)):
                with _create(draft, entry.mode & 0o777 | 0o400) as file:
                    shutil.copyfileobj(content, file)
                if entry.mtime:
                    os.utime(draft, (entry.mtime, entry.mtime))
            else:
                raise CausewayError(f"the output {name!r} is not a file, a folder or a link")
            yield from _commit(draft, path, merge)


def _link(path: Path, target: str, name: str, names: Names) -> None:
    """Windows needs a privilege for links, and would read their targets differently."""
    if _portable.IS_WINDOWS:
        path.write_bytes(target.encode(errors="surrogateescape"))
        names.links.append(name)
    else:
        path.symlink_to(target)


def _place(root: Path, name: str, names: Names) -> Path:
    """Creates the folders above `name`, without following links, and returns its path."""
    parts, folder = names.parts(name), root
    for part in parts[:-1]:
        folder /= part
        if is_link(folder):
            raise CausewayError(f"the output {name!r} would be written through the link {folder}")
        folder.mkdir(exist_ok=True)
    return root.joinpath(*parts)


@contextmanager
def _draft(path: Path) -> Iterator[Path]:
    """Yields a temporary name next to `path`."""
    draft = path.with_name(f".causeway-{secrets.token_hex(8)}")
    try:
        yield draft
    finally:
        draft.unlink(missing_ok=True)


def _create(path: Path, mode: int) -> IO[bytes]:
    """The umask applies to `mode`. On Windows, a read-only file could not be replaced later."""
    return open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666 if _portable.IS_WINDOWS else mode), "wb")


def _commit(draft: Path, path: Path, merge: Merge | None) -> list[Path]:
    """Returns where the result is. A file that the run did not change stays as it is here."""
    if destination := merge.destination(draft, path) if merge else path:
        return [draft.replace(destination)]
    return [path] if os.path.lexists(path) else []
