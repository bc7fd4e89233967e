"""Uploads a large file in chunks: only those that the project lacks, and from where an earlier upload stopped."""

import hashlib
import importlib.metadata
import subprocess
import time
import zlib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path

import httpx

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


def _client_program() -> Path | None:
    """The program that came in the SDK's wheel."""
    try:
        files = importlib.metadata.files("causeway-sdk") or []
    except importlib.metadata.PackageNotFoundError:
        return None
    return next((Path(str(file.locate())) for file in files if file.name in ("causeway", "causeway.exe")), None)


def chunk_list(path: Path) -> bytes:
    """Cuts the file as the CLI does, so that each reuses the other's uploads. An entry is a SHA-256 and a length."""
    if program := _client_program():
        # Another package may have replaced the program, or its folder may forbid execution.
        with path.open("rb") as file, suppress(OSError, subprocess.CalledProcessError):
            command = [str(program), "--internal-chunk-list"]
            return subprocess.run(command, stdin=file, capture_output=True, check=True).stdout

    return b"".join(hashlib.sha256(chunk).digest() + len(chunk).to_bytes(4, "big") for chunk in chunks(path))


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


def upload(connection: Connection, digest: str, path: Path) -> bool:
    """Returns False if the node's release takes no chunks."""
    entries = chunk_list(path)
    starts = range(0, len(entries), ENTRY_BYTES)
    sizes = [int.from_bytes(entries[start + DIGEST_BYTES : start + ENTRY_BYTES], "big") for start in starts]

    offsets, outage = list(accumulate(sizes, initial=0)), Outage()
    while True:
        try:
            _attempt(connection, f"/v1/artifacts/{digest}/chunks", path, entries, offsets)
            return True
        except CausewayError as error:
            status = error.status if isinstance(error, ApiError) else None
            if status in (404, 405):
                return False
            time.sleep(1 if status == 409 else outage.pause(error))


def _attempt(connection: Connection, url: str, path: Path, entries: bytes, offsets: list[int]) -> None:
    headers = {"Content-Type": "application/octet-stream"}
    size = {"size_bytes": offsets[-1]}
    plan = connection.call("POST", url, params=size, content=entries, headers=headers, timeout=TIMEOUT)
    if plan["is_stored"]:
        return
    missing = {index for run in plan["missing"] for index in range(run["from"], run["to"])}
    for start in range(plan["next_chunk"], len(offsets) - 1, REQUEST_CHUNKS_MAX):
        end = min(start + REQUEST_CHUNKS_MAX, len(offsets) - 1)
        ranges = [(offsets[index], offsets[index + 1]) for index in range(start, end) if index in missing]
        headers["Content-Length"] = str(sum(stop - begin for begin, stop in ranges))
        params, body = {"from": start, "to": end}, _Ranges(path, ranges)
        connection.call("PUT", url, params=params, content=body, headers=headers, timeout=TIMEOUT)
