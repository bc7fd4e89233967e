"""Uploads a large file in chunks: only those that the project lacks, and from where an earlier upload stopped."""

import hashlib
import time
import zlib
from collections.abc import Iterator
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
REQUEST_CHUNKS_MAX = 512
# Before it responds, the node may read all that it has of the file.
TIMEOUT = httpx.Timeout(6 * 3600, connect=10)


def _cut(data: bytes) -> int:
    """The length of the first chunk. It ends at a line feed whose preceding bytes hash to a rare value.

    FastCDC, which the CLI uses, would take a Python step for each byte. So the two share no chunks.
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
    entries, sizes = bytearray(), []
    for chunk in chunks(path):
        entries += hashlib.sha256(chunk).digest() + len(chunk).to_bytes(4, "big")
        sizes.append(len(chunk))
    offsets, outage = list(accumulate(sizes, initial=0)), Outage()
    while True:
        try:
            _attempt(connection, f"/v1/artifacts/{digest}/chunks", path, bytes(entries), offsets)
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
