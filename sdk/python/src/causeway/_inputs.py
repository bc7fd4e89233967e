"""Turns a document's local inputs into content-addressed parts, and uploads those that the node lacks."""

import glob
import hashlib
import json
import stat
import tarfile
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ._folders import folder_entries, link_target, pattern_entries
from ._http import Connection
from .errors import CausewayError
from .models import Json

PARTS_TARGET = 500
ENTRY_BYTES = 4096


@dataclass(frozen=True)
class _Content:
    """A request body that can be read again for a retry."""

    path: Path

    def __iter__(self) -> Iterator[bytes]:
        with self.path.open("rb") as file:
            yield from iter(lambda: file.read(1 << 20), b"")


class Inputs:
    """The local inputs of one document. Archives and manifests are written to `scratch`."""

    def __init__(self, base: Path, scratch: Path) -> None:
        self._base = base.resolve()
        self._scratch = scratch
        self._parts: dict[str, Path] = {}

    def resolve(self, document: Json) -> Json:
        """Returns a document in its long form with digests in place of local paths."""
        resolved = dict(document)
        inputs: list[Json] = []
        try:
            if workdir := resolved.pop("workdir", None):
                root = (self._base / Path(workdir).expanduser()).resolve()
                inputs.append({"path": ".", **self._folder(root, folder_entries(root, self._base, False))})
            inputs += map(self._input, document.get("inputs", []))
        except OSError as error:
            raise CausewayError(f"cannot read an input: {error}") from error
        return {**resolved, "inputs": inputs}

    def upload(self, connection: Connection) -> None:
        digests = list(self._parts)
        for start in range(0, len(digests), 1000):
            batch = {"digests": digests[start : start + 1000]}
            for digest in connection.call("POST", "/v1/artifacts:missing", json=batch)["missing"]:
                path = self._parts[digest]
                headers = {"Content-Length": str(path.stat().st_size), "Content-Type": "application/octet-stream"}
                connection.call("PUT", f"/v1/artifacts/{digest}", content=_Content(path), headers=headers)

    def _input(self, entry: Json) -> Json:
        source: str = entry.get("from", "")
        if not source or source.startswith(("s3://", "https://", "http://", "task:")):
            return entry
        path = self._base / Path(source).expanduser()
        if path.is_dir():
            root = path.resolve()
            return {"path": entry["path"], **self._folder(root, folder_entries(root, self._base, True))}
        if glob.has_magic(source) and not path.exists():
            pattern = str(Path(source).expanduser()) + "/" * source.endswith("/")
            return {"path": entry["path"], **self._folder(*pattern_entries(pattern, self._base))}
        mode = path.stat().st_mode
        if not stat.S_ISREG(mode):
            raise CausewayError(f"the input {path} is neither a file nor a folder")
        part = self._part(path)
        if entry.get("digest", part["digest"]) != part["digest"]:
            raise CausewayError(f"the input {path} has {part['digest']}, not {entry['digest']}")
        return {"path": entry["path"], **part, "executable": entry.get("executable") or bool(mode & stat.S_IXUSR)}

    def _part(self, path: Path) -> Json:
        with path.open("rb") as file:
            digest = "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()
            self._parts[digest] = path
            return {"digest": digest, "size_bytes": file.tell()}

    def _folder(self, root: Path, entries: list[Path]) -> Json:
        """Large files become parts of their own. The archives end at entries chosen by name, so edits stay local."""
        sizes = [path.lstat().st_size if path.is_file() else 0 for path in entries]
        target = 1 << 20
        while sum(min(4 * size + ENTRY_BYTES, target) for size in sizes) > PARTS_TARGET * target:
            target *= 4
        files: list[Json] = []
        groups: list[list[tarfile.TarInfo]] = [[]]
        for path, size in zip(entries, sizes, strict=True):
            info = tarfile.TarInfo(path.relative_to(root).as_posix())
            info.mode = path.lstat().st_mode & 0o777
            if path.is_symlink():
                info.type, info.linkname = tarfile.SYMTYPE, link_target(path, root)
            elif path.is_dir():
                info.type = tarfile.DIRTYPE
            elif size >= target // 4:
                files.append({"path": info.name, **self._part(path)})
                # A hard link to itself carries the file's mode.
                info.type, info.linkname = tarfile.LNKTYPE, info.name
            else:
                info.size = size
            groups[-1].append(info)
            name_hash = hashlib.sha256(info.name.encode(errors="surrogateescape")).digest()
            if int.from_bytes(name_hash[:8]) % target < info.size + ENTRY_BYTES:
                groups.append([])
        archives = [self._archive(root, group) for group in groups]
        with tempfile.NamedTemporaryFile("w", dir=self._scratch, delete=False) as file:
            json.dump({"causeway_folder": 1, "archives": archives, "files": files}, file)
        manifest = self._part(Path(file.name))
        total = sum(part["size_bytes"] for part in [manifest, *archives, *files])
        return {"folder": True, "digest": manifest["digest"], "size_bytes": total}

    def _archive(self, root: Path, entries: list[tarfile.TarInfo]) -> Json:
        with (
            tempfile.NamedTemporaryFile(dir=self._scratch, delete=False) as file,
            tarfile.open(fileobj=file, mode="w", format=tarfile.GNU_FORMAT) as archive,
        ):
            for info in entries:
                if info.isfile():
                    with (root / info.name).open("rb") as content:
                        archive.addfile(info, content)
                else:
                    archive.addfile(info)
        return self._part(Path(file.name))
