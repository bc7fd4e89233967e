#!/usr/bin/env python3
"""Copies an unstripped x86-64 program so that it hashes files without SHA instructions, for benchmarks.

    scripts/without-sha.py PROGRAM COPY

The `ring` library has no setting for that. In the copy, its routine for those instructions jumps to the one that it
takes on a processor without them.
"""

from __future__ import annotations

import shutil
import struct
import subprocess
import sys

JUMP = b"\xe9"
JUMP_BYTES = 5


def output(*command: str) -> list[list[str]]:
    printed = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    return [line.split() for line in printed.splitlines()]


def routine(symbols: list[list[str]], variant: str) -> int:
    for *address, _, name in symbols:
        if name.startswith("ring_core_") and name.endswith(f"_sha256_block_data_order_{variant}"):
            return int(address[0], 16)
    sys.exit(f"without-sha: the program has no symbol for ring's routine `{variant}`; it may be stripped")


def file_offset(program: str, address: int) -> int:
    for segment in output("readelf", "--wide", "--segments", program):
        if segment[:1] == ["LOAD"]:
            offset, start, _, length = (int(field, 16) for field in segment[1:5])
            if start <= address < start + length:
                return offset + address - start
    sys.exit("without-sha: no segment has the routine")


def main(program: str, copy: str) -> None:
    symbols = output("nm", program)
    fast, slow = routine(symbols, "hw"), routine(symbols, "ssse3")

    shutil.copy(program, copy)
    with open(copy, "r+b") as file:
        file.seek(file_offset(program, fast))
        file.write(JUMP + struct.pack("<i", slow - fast - JUMP_BYTES))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
