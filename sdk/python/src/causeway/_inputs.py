"""Turns a document's local inputs into content-addressed parts, and uploads those that the node lacks."""

import glob
import hashlib
import json
import logging
import os
import re
import stat
import tarfile
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO

from . import _chunks
from ._dvc import DvcOutputs
from ._earlier import without_earlier_files
from ._environment import with_environment_inputs
from ._folders import Entry, Listing, Selection, select
from ._http import Connection
from ._index import FileIndex, folder_digest, link_digest
from ._portable import NAMES_SHOWN, has_windows_line_ends, mode_of
from ._variables import INPUTS_MAX, REMOTE, expand_sources
from .errors import CausewayError
from .models import Json

PARTS_TARGET = 500
ENTRY_BYTES = 4096
PATH_BYTES_MAX = 700
# The sources of folders that hide what is at their place.
MOUNTED = ("data:", "hf://", "modelscope://", "volume:")
LINE_ENDS = "scripts with Windows line ends (CRLF) will fail on Linux; save them with LF"
# Left out of the note about ignored files.
USUALLY_IGNORED = ("__pycache__", "node_modules", "target", "venv", ".venv", ".git", ".DS_Store", ".idea")
USUALLY_IGNORED_ENDS = (".pyc", ".ipynb_checkpoints", ".mypy_cache", ".pytest_cache", ".ruff_cache")


@dataclass(frozen=True)
class _Content:
    """A request body that can be read again for a retry."""

    path: Path

    def __iter__(self) -> Iterator[bytes]:
        with self.path.open("rb") as file:
            yield from iter(lambda: file.read(1 << 20), b"")


class _Hashing:
    """Hashes what is read, so that a file's digest is that of the bytes in the archive."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file, self.hash = file, hashlib.sha256()

    def read(self, size: int = -1) -> bytes:
        chunk = self._file.read(size)
        self.hash.update(chunk)
        return chunk


class Inputs:
    """The local inputs of one document. Archives and manifests are written to `scratch`.

    `fresh` is as in `Client.submit`. The `workdir` is sent without the files whose names match `unsent`. With a
    `connection`, large parts get their list names if that node takes those.
    """

    def __init__(
        self,
        base: Path,
        scratch: Path,
        follows_links: bool,
        fresh: bool | None = None,
        unsent: re.Pattern[str] | None = None,
        connection: Connection | None = None,
    ) -> None:
        self._base = base.resolve()
        self._scratch = scratch
        self._parts: dict[str, Path] = {}
        self._large: dict[str, _chunks.ChunkedFile] = {}
        self._connection = connection
        self._follows_links = follows_links
        self._index = FileIndex()
        self._fresh = fresh
        self._unsent = unsent
        self._document: Json = {}
        self._credentials: list[tuple[Selection, list[Path]]] = []
        self.index_bytes = b""
        self.code_folder = self._base

    def resolve(self, document: Json, planned_index: bytes = b"") -> Json:
        """Returns a document in its long form with digests in place of local paths.

        A plan fits only the exact document that was planned, so its submission sends the file index of that time.
        """
        resolved = with_environment_inputs(expand_sources(document), self._locate, self._written, self._follows_links)
        workdir = resolved.pop("workdir", None)
        self._document = resolved
        self._credentials = []
        try:
            root = self.code_folder = self._locate(workdir or ".").resolve()
            self._index.source = folder_digest(root)
            found: list[Json | Selection] = [Selection(".", root, is_named=False)] if workdir else []
            found += map(self._input, resolved["inputs"])
            inputs = [self._folder(one, _replaced(one, found)) if isinstance(one, Selection) else one for one in found]
            self._warn_of_credentials()

            # A task without folders must still run in regions that support none.
            if any(isinstance(one, Selection) for one in found) and len(inputs) < INPUTS_MAX:
                self.index_bytes = planned_index or self._index.to_bytes()
                inputs.append({"path": ".", "folder": True, **self._written(self.index_bytes)})
        except OSError as error:
            raise CausewayError(f"cannot read an input: {error}") from error
        return {**resolved, "inputs": inputs}

    def dataset(self, name: str, source: Path) -> Json:
        """Describes a folder or a file as the content of a dataset."""
        try:
            root = source.expanduser().absolute()
            if root.is_file():
                root, entries = root.parent, [Entry(root, root.stat(), None)]
            else:
                root = root.resolve()
                selection = Selection(name, root, dvc=DvcOutputs(root))
                listing = select(selection, root, set(), self._follows_links)
                listing.ignored_by_git = []
                _report(selection, listing)
                _report_credentials(selection, listing.credentials, "add `!NAME` to .causewayignore in the folder")
                entries = listing.entries
            if not (files := sum(stat.S_ISREG(entry.status.st_mode) for entry in entries)):
                raise CausewayError(f"{source} has no files")
            folder = self._split(root, entries, {})
        except OSError as error:
            raise CausewayError(f"cannot read the dataset: {error}") from error
        return {"digest": folder["digest"], "size_bytes": folder["size_bytes"], "files": files}

    def has_uploads(self) -> bool:
        return bool(self._parts)

    def upload(self, connection: Connection) -> None:
        digests = list(self._parts)
        for start in range(0, len(digests), 1000):
            batch = {"digests": digests[start : start + 1000]}
            for digest in connection.call("POST", "/v1/artifacts:missing", json=batch)["missing"]:
                path = self._parts[digest]
                if digest in self._large:
                    _chunks.upload(connection, digest, self._large[digest])
                    continue
                headers = {"Content-Length": str(path.stat().st_size), "Content-Type": "application/octet-stream"}
                connection.call("PUT", f"/v1/artifacts/{digest}", content=_Content(path), headers=headers)

    def _locate(self, source: str) -> Path:
        return self._base / (source if (self._base / source).exists() else os.path.expanduser(source))

    def _input(self, entry: Json) -> Json | Selection:
        source: str = entry.get("from", "")
        if not source or source.startswith(REMOTE):
            return entry
        path, place = self._locate(source), entry["path"].rstrip("/")
        if path.is_dir():
            return Selection(place, path.resolve())
        if glob.has_magic(source) and not path.exists():
            folder, pattern = _split_pattern(source)
            return Selection(_split_pattern(place)[0], self._locate(folder).resolve(), pattern)
        status = path.stat()
        if not stat.S_ISREG(status.st_mode):
            raise CausewayError(f"the input {path} is neither a file nor a folder")
        part = self._part(path, entry.get("digest"))
        sha256 = self._sha256_of(part["digest"])
        if entry.get("digest", sha256) not in (sha256, part["digest"]):
            raise CausewayError(f"the input {path} has {sha256}, not {entry['digest']}")
        place = path.name if place == "." else place
        self._index.items[place] = (status.st_mtime_ns, sha256)
        if has_windows_line_ends(path, status):
            logging.getLogger("causeway").warning("input %r: %s", place, LINE_ENDS)
        is_executable = entry.get("executable") or bool(mode_of(path, status) & stat.S_IXUSR)
        return {"path": place, **part, "executable": is_executable}

    def _written(self, content: bytes) -> Json:
        with tempfile.NamedTemporaryFile(dir=self._scratch, delete=False) as file:
            file.write(content)
        return self._part(Path(file.name))

    def _sha256_of(self, name: str) -> str:
        return self._large[name].digest if name in self._large else name

    def _part(self, path: Path, stated: str | None = None) -> Json:
        """A file whose SHA-256 the document has `stated` keeps that as its name."""
        if path.stat().st_size >= _chunks.CHUNKED_BYTES_MIN:
            large = _chunks.read(path)
            name = large.digest
            if self._connection and stated != name:
                name = _chunks.name_at(self._connection, large)
            self._parts[name], self._large[name] = path, large
            return {"digest": name, "size_bytes": sum(large.sizes)}

        with path.open("rb") as file:
            digest = "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()
            self._parts[digest] = path
            return {"digest": digest, "size_bytes": file.tell()}

    def _warn_of_credentials(self) -> None:
        """Names the credentials that were left out of a folder, unless another input has sent them."""
        for selection, paths in self._credentials:
            places = {path: PurePosixPath(selection.place, *path.relative_to(selection.root).parts) for path in paths}
            unsent = [path for path, place in places.items() if str(place) not in self._index.items]
            _report_credentials(selection, unsent, "name it in `inputs`, or add `!NAME` to .causewayignore")

    def _folder(self, selection: Selection, replaced: set[Path]) -> Json:
        listing = select(selection, self._base, replaced, self._follows_links, _arguments(selection, self._document))
        self._credentials.append((selection, listing.credentials))
        if selection.pattern and not listing.entries and not any(path.is_file() for path in replaced):
            raise CausewayError(f"no file matches the input {selection.pattern!r} in {selection.root}")
        _report(selection, listing)
        if not selection.is_named:
            wanted = [one for one in listing.entries if not (self._unsent and self._unsent.fullmatch(one.path.name))]
            listing.entries = without_earlier_files(selection.root, wanted, self._document, self._fresh)
        digests: dict[str, str] = {}
        folder = self._split(selection.root, listing.entries, digests)
        for entry in listing.entries:
            name = entry.path.relative_to(selection.root).as_posix()
            digest = link_digest(entry.link) if entry.link else digests.get(name, "-")
            self._index.items[str(PurePosixPath(selection.place, name))] = (entry.status.st_mtime_ns, digest)
        return {"path": selection.place, **folder}

    def _split(self, root: Path, entries: list[Entry], digests: dict[str, str]) -> Json:
        """Large files become parts of their own. The archives end at entries chosen by name, so edits stay local."""
        sizes = [entry.status.st_size if stat.S_ISREG(entry.status.st_mode) else 0 for entry in entries]
        target = 1 << 20
        while sum(min(4 * size + ENTRY_BYTES, target) for size in sizes) > PARTS_TARGET * target:
            target *= 4
        files: list[Json] = []
        groups: list[list[tarfile.TarInfo]] = [[]]
        for entry, size in zip(entries, sizes, strict=True):
            info = tarfile.TarInfo(entry.path.relative_to(root).as_posix())
            info.mode = mode_of(entry.path, entry.status)
            if entry.link:
                info.type, info.linkname = tarfile.SYMTYPE, entry.link
            elif stat.S_ISDIR(entry.status.st_mode):
                info.type = tarfile.DIRTYPE
            elif size >= target // 4 and info.name.isprintable() and len(info.name.encode()) <= PATH_BYTES_MAX:
                flags = {"executable": True} if info.mode & stat.S_IXUSR else {}
                files.append({"path": info.name, **self._part(entry.path), **flags})
                digests[info.name] = self._sha256_of(files[-1]["digest"])
                # A hard link to itself carries the file's mode.
                info.type, info.linkname = tarfile.LNKTYPE, info.name
            else:
                info.size = size
            groups[-1].append(info)
            name_hash = hashlib.sha256(info.name.encode(errors="surrogateescape")).digest()
            if int.from_bytes(name_hash[:8]) % target < info.size + ENTRY_BYTES:
                groups.append([])
        archives = [self._archive(root, group, digests) for group in groups]
        manifest = self._written(json.dumps({"causeway_folder": 1, "archives": archives, "files": files}).encode())
        total = sum(part["size_bytes"] for part in [manifest, *archives, *files])
        return {"folder": True, "digest": manifest["digest"], "size_bytes": total}

    def _archive(self, root: Path, entries: list[tarfile.TarInfo], digests: dict[str, str]) -> Json:
        with (
            tempfile.NamedTemporaryFile(dir=self._scratch, delete=False) as file,
            tarfile.open(fileobj=file, mode="w", format=tarfile.GNU_FORMAT) as archive,
        ):
            for info in entries:
                if info.isfile():
                    with (root / info.name).open("rb") as content:
                        hashing = _Hashing(content)
                        archive.addfile(info, hashing)
                        digests[info.name] = "sha256:" + hashing.hash.hexdigest()
                else:
                    archive.addfile(info)
        return self._part(Path(file.name))


def _split_pattern(pattern: str) -> tuple[str, str]:
    """The last folder without a wildcard, and the rest."""
    parts = Path(pattern).parts
    fixed = next((index for index, part in enumerate(parts) if glob.has_magic(part)), len(parts))
    return Path(*parts[:fixed]).as_posix(), "/".join(parts[fixed:]) + "/" * pattern.endswith("/")


def _replaced(folder: Selection, inputs: list[Json | Selection]) -> set[Path]:
    """The entries of `folder` that other inputs provide instead. Two different folders at one place are merged."""
    # The run's own files go there.
    replaced = {folder.root / ".causeway"} if folder.place == "." else set()
    for other in inputs:
        place = PurePosixPath(other.place if isinstance(other, Selection) else other["path"])
        if not place.is_relative_to(folder.place):
            continue
        path = folder.root / place.relative_to(folder.place)
        if isinstance(other, Selection):
            wins = not other.pattern and other.root == path.resolve()
        else:
            wins = other["from"].startswith(MOUNTED) if "from" in other else not other.get("folder")
        if wins or path.is_symlink() or not path.is_dir():
            replaced.add(path)
    return replaced


def _arguments(folder: Selection, document: Json) -> list[Path]:
    """The paths below `folder` that are arguments of the command, or values in those like `--key=a.pem`.

    A script is not searched: it may mention a file in order to avoid it.
    """
    commands = [one.get("command") for one in [document, *(document.get("variants") or [])]] + [document.get("args")]
    words = [str(word) for command in commands if isinstance(command, list | tuple) for word in command]
    paths = {PurePosixPath(word.split("=", 1)[-1]) for word in words} - {PurePosixPath(folder.place)}
    return [folder.root / path.relative_to(folder.place) for path in paths if path.is_relative_to(folder.place)]


def _label(selection: Selection) -> str:
    return f"input {selection.place!r}" if selection.is_named else "workdir"


def _report_credentials(selection: Selection, paths: list[Path], remedy: str) -> None:
    if names := ", ".join(repr(str(path.relative_to(selection.root))) for path in paths):
        message = "%s: credentials are not sent: %s; to send one, %s"
        logging.getLogger("causeway").warning(message, _label(selection), names, remedy)


def _report(selection: Selection, listing: Listing) -> None:
    def is_notable(path: Path) -> bool:
        return path.name not in USUALLY_IGNORED and not path.name.endswith(USUALLY_IGNORED_ENDS)

    label = _label(selection)
    # Anything may be data in a dataset.
    ignored = listing.ignored if selection.dvc else list(filter(is_notable, listing.ignored))
    absent = selection.dvc.missing(selection.root) if selection.dvc else []
    code = [] if selection.dvc else listing.entries
    scripts = [entry.path for entry in code if has_windows_line_ends(entry.path, entry.status)]
    for note, paths in [
        ("ignored by Git or .causewayignore, and not sent", ignored),
        ("managed by DVC but absent, so not sent (run `dvc pull`)", absent),
        ("sent, although Git ignores them", list(filter(is_notable, listing.ignored_by_git))),
        ("links are sent with their targets' contents", listing.followed),
        ("sockets, pipes and devices are not sent", listing.special),
        (LINE_ENDS, scripts),
    ]:
        if paths:
            names = ", ".join(repr(str(path.relative_to(selection.root))) for path in paths[:NAMES_SHOWN])
            more = f" and {len(paths) - NAMES_SHOWN} more" if len(paths) > NAMES_SHOWN else ""
            logging.getLogger("causeway").warning("%s: %s: %s%s", label, note, names, more)
