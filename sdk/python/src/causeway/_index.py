"""The file index: the modification time and digest of everything that was sent with a task. See docs/internals/folder-format.md."""

import hashlib
import os
import tarfile
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

ENTRY_NAME = "causeway-index"
FILES_KEY, SOURCE_KEY = b"CAUSEWAY.files", b"CAUSEWAY.source"
HEADER_BYTES = 32 << 10


def digest_of(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def link_digest(target: str) -> str:
    return digest_of(b"link\0" + os.fsencode(target))


def folder_digest(folder: Path) -> str:
    return digest_of(os.fsencode(folder.resolve()))


@dataclass
class FileIndex:
    """`items` maps a path in the run's folder to its time in nanoseconds and its digest, which is `-` for a folder."""

    source: str = "-"
    items: dict[str, tuple[int, str]] = field(default_factory=dict)

    @classmethod
    def read(cls, chunks: Iterable[bytes]) -> Self | None:
        """Returns None, without reading on, if the artifact is not an index."""
        index, rest = cls(), bytearray()
        try:
            for chunk in chunks:
                rest += chunk
                while len(rest) >= 512 and rest[0]:
                    info = tarfile.TarInfo.frombuf(bytes(rest[:512]), "utf-8", "replace")
                    if (info.name, info.type) != (ENTRY_NAME, tarfile.XGLTYPE) or not 0 < info.size < 2 * HEADER_BYTES:
                        return None
                    if len(rest) < (end := 512 + info.size + -info.size % 512):
                        break
                    index._add(bytes(rest[512 : 511 + info.size]))
                    del rest[:end]
        except (tarfile.HeaderError, ValueError):
            return None
        return index if index.items else None

    def _add(self, record: bytes) -> None:
        key, _, value = record.partition(b" ")[2].partition(b"=")
        if key == SOURCE_KEY:
            self.source = value.decode()
        elif key == FILES_KEY:
            for item in value.split(b"\0")[:-1]:
                seconds, nanos, digest, path = os.fsdecode(item).split(" ", 3)
                self.items[path] = (int(seconds) * 10**9 + int(nanos), digest)
