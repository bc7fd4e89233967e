"""The recorded promises of a release, and their comparison with the current ones."""

import lzma
import re
from pathlib import Path

from items import Api

# A listing without this first line knows types only by their last name.
HEADER = "# format 2"
TYPE_NAME = re.compile(r"`([^`]*)`")


def record(file: Path, promises: set[str]) -> None:
    # A program cannot use an implementation whose trait or type it cannot name.
    usable = (line for line in promises if not (": impl " in line and "`?::" in line))
    file.write_bytes(lzma.compress("\n".join([HEADER, *sorted(usable)]).encode()))


def with_last_names(api: Api, line: str) -> str:
    def last_name(match: re.Match[str]) -> str:
        item = api.types.get(match[1])
        return item.name if item else match[1].rpartition("::")[2]

    return TYPE_NAME.sub(last_name, line)


def with_current_paths(api: Api, line: str) -> str:
    """Looks up the types of a recorded line as a program of that release would, so that a move changes nothing."""

    def current_path(match: re.Match[str]) -> str:
        item = api.types.get(match[1])
        return f"`{api.canonical[item]}`" if item else match[0]

    return TYPE_NAME.sub(current_path, line)


def is_kept(promise: str, current: set[str]) -> bool:
    if promise in current:
        return True
    if "`?::" not in promise:
        return False

    # A type without a public path may have been given one.
    pattern = re.compile(r"`[\w?:]+::".join(map(re.escape, promise.split("`?::"))))
    return any(map(pattern.fullmatch, current))


class Listing:
    def __init__(self, file: Path) -> None:
        lines = lzma.decompress(file.read_bytes()).decode().splitlines()
        self.has_type_paths = lines[0] == HEADER
        self.promises = lines[1:] if self.has_type_paths else lines

    def broken(self, api: Api, current: set[str]) -> list[str]:
        if self.has_type_paths:
            return [line for line in self.promises if not is_kept(with_current_paths(api, line), current)]

        shortened = {with_last_names(api, line) for line in current}
        return [line for line in self.promises if line not in shortened]
