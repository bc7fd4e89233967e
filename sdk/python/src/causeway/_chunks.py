"""Uploads a large file in chunks: only those that the project lacks, and from where an earlier upload stopped."""

import hashlib
import subprocess
import time
import zlib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from subprocess import DEVNULL, PIPE

import httpx

from . import _program
from ._http import Connection, Outage
from .errors import ApiError, CausewayError

CHUNKED_BYTES_MIN = 8 << 20
CHUNK_BYTES_MIN = 256 << 10
CHUNK_BYTES_MAX = 4 << 20
WINDOW_BYTES = 32
DIGEST_BYTES = 32
ENTRY_BYTES = DIGEST_BYTES + 4
REQUEST_CHUNKS_MAX = 512
# Before it responds, the node may read all that it has of the file.
TIMEOUT = httpx.Timeout(6 * 3600, connect=10)


def _cut(data: bytes) -> int:
    """The length of the first chunk. It ends at a line feed whose preceding bytes hash to a rare value.

    This serves an SDK that was installed without the client program. FastCDC, which the program uses, would take a
    Python step for each byte.
    """
    at = data.find(b"\n", CHUNK_BYTES_MIN, CHUNK_BYTES_MAX)
    while at >= 0:
        if zlib.crc32(data[at - WINDOW_BYTES : at]) % 4096 == 0:
            return at
        at = data.find(b"\n", at + WINDOW_BYTES, CHUNK_BYTES_MAX)
    return min(len(data), CHUNK_BYTES_MAX)


def chunks(path: Path) -> Iterator[bytes]:
    """Yields the file's content-defined chunks."""
    data = b""
    with path.open("rb") as file:
        while data := data + file.read(CHUNK_BYTES_MAX - len(data)):
            length = _cut(data)
            yield data[:length]
            data = data[length:]


@dataclass(frozen=True)
class ChunkedFile:
    """The SHA-256 of a file and its chunk list, from one read. An entry of the list is a SHA-256 and a length."""

    path: Path
    sha256: bytes
    entries: bytes

    @property
    def digest(self) -> str:
        return "sha256:" + self.sha256.hex()

    @property
    def list_name(self) -> str:
        """The name under which a node needs to hash only the chunks."""
        return "sha256:" + hashlib.sha384(self.sha256 + self.entries).digest()[:DIGEST_BYTES].hex()

    @property
    def sizes(self) -> list[int]:
        starts = range(0, len(self.entries), ENTRY_BYTES)
        return [int.from_bytes(self.entries[start + DIGEST_BYTES : start + ENTRY_BYTES], "big") for start in starts]


def _read_with(program: Path, path: Path) -> ChunkedFile | None:
    whole = hashlib.sha256()
    with subprocess.Popen([str(program), "--internal-chunk-list"], stdin=PIPE, stdout=PIPE, stderr=DEVNULL) as cutter:
        assert cutter.stdin is not None
        with path.open("rb") as file:
            while piece := file.read(1 << 20):
                whole.update(piece)
                cutter.stdin.write(piece)
        entries, _ = cutter.communicate()
    return ChunkedFile(path, whole.digest(), entries) if cutter.returncode == 0 else None


def read(path: Path) -> ChunkedFile:
    """Cuts the file as the CLI does, so that each reuses the other's uploads."""
    if program := _program.in_wheel():
        # Another package may have replaced the program, or its folder may forbid execution.
        with suppress(OSError):
            if found := _read_with(program, path):
                return found

    whole, entries = hashlib.sha256(), bytearray()
    for chunk in chunks(path):
        whole.update(chunk)
        entries += hashlib.sha256(chunk).digest() + len(chunk).to_bytes(4, "big")
    return ChunkedFile(path, whole.digest(), bytes(entries))


def name_at(connection: Connection, file: ChunkedFile) -> str:
    """The file's list name, unless the node has the file only under its SHA-256."""
    reply = connection.call("POST", "/v1/artifacts:missing", json={"digests": [file.digest, file.list_name]})
    has_only_digest = reply["missing"] == [file.list_name]
    return file.digest if has_only_digest else file.list_name


@dataclass(frozen=True)
class _Ranges:
    """A request body that can be read again for a retry."""

    path: Path
    ranges: list[tuple[int, int]]

    def __iter__(self) -> Iterator[bytes]:
        with self.path.open("rb") as file:
            for start, end in self.ranges:
                file.seek(start)
                if len(data := file.read(end - start)) < end - start:
                    raise CausewayError(f"{self.path} changed during the upload")
                yield data


def upload(connection: Connection, name: str, file: ChunkedFile) -> None:
    offsets, outage = list(accumulate(file.sizes, initial=0)), Outage()
    while True:
        try:
            _attempt(connection, name, file, offsets)
            return
        except CausewayError as error:
            status = error.status if isinstance(error, ApiError) else None
            time.sleep(1 if status == 409 else outage.pause(error))


def _attempt(connection: Connection, name: str, file: ChunkedFile, offsets: list[int]) -> None:
    url = f"/v1/artifacts/{name}/chunks"
    headers = {"Content-Type": "application/octet-stream"}
    query: dict[str, int | str] = {"size_bytes": offsets[-1]}
    if name != file.digest:
        query["sha256"] = file.digest

    plan = connection.call("POST", url, params=query, content=file.entries, headers=headers, timeout=TIMEOUT)
    if plan["is_stored"]:
        return
    missing = {index for run in plan["missing"] for index in range(run["from"], run["to"])}
    for start in range(plan["next_chunk"], len(offsets) - 1, REQUEST_CHUNKS_MAX):
        end = min(start + REQUEST_CHUNKS_MAX, len(offsets) - 1)
        ranges = [(offsets[index], offsets[index + 1]) for index in range(start, end) if index in missing]
        headers["Content-Length"] = str(sum(stop - begin for begin, stop in ranges))
        params, body = {"from": start, "to": end}, _Ranges(file.path, ranges)
        connection.call("PUT", url, params=params, content=body, headers=headers, timeout=TIMEOUT)
