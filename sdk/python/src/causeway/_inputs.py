"""Turns a document's local inputs into content-addressed parts, and uploads those that the node lacks.

Single files need no rules, so the SDK sends them itself. For anything else it runs the `causeway` program.
"""

import glob
import hashlib
import json
import logging
import os
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from . import _chunks, _program
from ._earlier import fetched_checkpoints
from ._git import git_commit
from ._http import Connection
from ._portable import has_windows_line_ends, mode_of
from ._program import Sender
from ._variables import REMOTE, expand_sources
from .errors import CausewayError
from .models import Json

LINE_ENDS = "scripts with Windows line ends (CRLF) will fail on Linux; save them with LF"
# Such variables may name local files, which the program then sends to the build.
INSTALLER_PREFIXES = ("PIP_", "UV_", "POETRY_", "CONDA", "MAMBA", "NETRC")


@dataclass(frozen=True)
class _Content:
    """A request body that can be read again for a retry."""

    path: Path

    def __iter__(self) -> Iterator[bytes]:
        with self.path.open("rb") as file:
            yield from iter(lambda: file.read(1 << 20), b"")


class Inputs:
    """The local inputs of one document or dataset. Use it in a `with` statement."""

    def __init__(self, connection: Connection, base: Path, follows_links: bool) -> None:
        self._connection = connection
        self._base = base.resolve()
        self._follows_links = follows_links
        self._parts: dict[str, Path | bytes] = {}
        self._large: dict[str, _chunks.ChunkedFile] = {}
        self._sender: Sender | None = None
        self.index = ""
        self.git_commit: str | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._sender:
            self._sender.close()

    def resolve(
        self, document: Json, planned_index: str = "", fresh: bool | None = None, skips_job_files: bool = False
    ) -> Json:
        """Returns a document in its long form with digests in place of local paths. `fresh` is as in `Client.submit`.

        A plan fits only the exact document that was planned, so its submission sends the file index of that time.
        """
        expanded = expand_sources(document)
        workdir = expanded.pop("workdir", None)

        if not workdir and not self._needs_program(expanded):
            try:
                files = [self._file(entry) for entry in expanded["inputs"]]
            except OSError as error:
                raise CausewayError(f"cannot read an input: {error}") from error

            self.git_commit = git_commit(self._base, [file["path"] for file in files if "digest" in file])
            return {**expanded, "inputs": files}

        left_out = fetched_checkpoints(self._locate(workdir).resolve(), document, fresh) if workdir else []
        self._sender = Sender(self._connection)
        reply = self._sender.request(
            "task",
            document=document,
            base=self._base,
            follow_links=self._follows_links,
            rules={"left_out": left_out, "sends_all": fresh is False, "skips_job_files": skips_job_files},
            planned_index=planned_index or None,
        )

        self.index = reply["index"]
        self.git_commit = reply["git_commit"]
        return dict(reply["document"])

    def dataset(self, source: Path) -> Json:
        """Describes a folder or a file as the content of a dataset."""
        source = source.expanduser().absolute()
        if _program.find() or not source.is_file():
            self._sender = Sender(self._connection)
            return self._sender.request("dataset", source=source, follow_links=self._follows_links)

        try:
            file = self._file({"path": ".", "from": str(source)})
        except OSError as error:
            raise CausewayError(f"cannot read the dataset: {error}") from error

        manifest = json.dumps({"causeway_folder": 1, "archives": [], "files": [file]}).encode()
        digest = "sha256:" + hashlib.sha256(manifest).hexdigest()
        self._parts[digest] = manifest
        return {"digest": digest, "size_bytes": len(manifest) + file["size_bytes"], "files": 1}

    def has_uploads(self) -> bool:
        return bool(self._parts or self._sender)

    def upload(self) -> None:
        if self._sender:
            self._sender.upload()

        digests = list(self._parts)
        for start in range(0, len(digests), 1000):
            batch = {"digests": digests[start : start + 1000]}
            for digest in self._connection.call("POST", "/v1/artifacts:missing", json=batch)["missing"]:
                if digest in self._large:
                    _chunks.upload(self._connection, digest, self._large[digest])
                    continue

                part = self._parts[digest]
                size = len(part) if isinstance(part, bytes) else part.stat().st_size
                content = part if isinstance(part, bytes) else _Content(part)
                headers = {"Content-Length": str(size), "Content-Type": "application/octet-stream"}
                self._connection.call("PUT", f"/v1/artifacts/{digest}", content=content, headers=headers)

    def _locate(self, source: str) -> Path:
        return self._base / (source if (self._base / source).exists() else os.path.expanduser(source))

    def _needs_program(self, document: Json) -> bool:
        """Whether the document has a folder, a pattern, or an environment with local files or Git branches."""
        environment: Json = document.get("environment") or {}
        uploaded = {entry["path"] for entry in document["inputs"] if "from" not in entry}
        names = filter(None, [environment.get("file"), *environment.get("inputs", [])])
        if not uploaded.issuperset(names) or any("git+" in package for package in environment.get("packages", [])):
            return True

        variables = {**document.get("env", {}), **environment.get("env", {})} if environment else {}
        values = " ".join(value for name, value in variables.items() if name.startswith(INSTALLER_PREFIXES))
        words = [word.removeprefix("$PWD/") for word in values.replace(",", " ").split()]
        if any(not os.path.isabs(word) and os.path.exists(self._base / word) for word in words):
            return True

        sources = [entry["from"] for entry in document["inputs"] if not entry.get("from", REMOTE[0]).startswith(REMOTE)]
        paths = {source: self._locate(source) for source in sources}
        return any(path.is_dir() or (glob.has_magic(source) and not path.exists()) for source, path in paths.items())

    def _file(self, entry: Json) -> Json:
        source: str = entry.get("from", "")
        if not source or source.startswith(REMOTE):
            return entry

        path = self._locate(source)
        status = path.stat()
        if not stat.S_ISREG(status.st_mode):
            raise CausewayError(f"the input {path} is neither a file nor a folder")

        part = self._part(path, entry.get("digest"))
        sha256 = self._large[part["digest"]].digest if part["digest"] in self._large else part["digest"]
        if entry.get("digest", sha256) not in (sha256, part["digest"]):
            raise CausewayError(f"the input {path} has {sha256}, not {entry['digest']}")

        place = entry["path"].rstrip("/")
        place = path.name if place == "." else place
        if has_windows_line_ends(path, status):
            logging.getLogger("causeway").warning("input %r: %s", place, LINE_ENDS)
        is_executable = entry.get("executable") or bool(mode_of(path, status) & stat.S_IXUSR)
        return {"path": place, **part, "executable": is_executable}

    def _part(self, path: Path, stated: str | None) -> Json:
        """A file whose SHA-256 the document has `stated` keeps that as its name."""
        if path.stat().st_size >= _chunks.CHUNKED_BYTES_MIN:
            large = _chunks.read(path)
            name = large.digest if stated == large.digest else _chunks.name_at(self._connection, large)
            self._parts[name] = path
            self._large[name] = large
            return {"digest": name, "size_bytes": sum(large.sizes)}

        with path.open("rb") as file:
            digest = "sha256:" + hashlib.file_digest(file, "sha256").hexdigest()
            self._parts[digest] = path
            return {"digest": digest, "size_bytes": file.tell()}
