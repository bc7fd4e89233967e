"""Finds public items that are neither released nor named in the list of additions."""

from pathlib import Path

from items import Api


def read_entries(file: Path) -> list[str]:
    lines = (line.partition("#")[0].strip() for line in file.read_text().splitlines())
    return [line for line in lines if line]


def paths_of(promises: set[str]) -> set[str]:
    return {line.partition(": ")[0].removesuffix(":") for line in promises}


def covers(entry: str, path: str) -> bool:
    if entry.endswith("::*"):
        return f"{path}::".startswith(entry.removesuffix("*"))
    return path == entry


def is_too_wide(entry: str, released_paths: set[str]) -> bool:
    """A wildcard on a crate, or on a released module or type, would also admit whatever is added there later."""
    root = entry.removesuffix("::*")
    return root != entry and ("::" not in root or any(covers(entry, path) for path in released_paths))


def identity(api: Api, path: str) -> str:
    """A field, variant or method is one item under all paths of its type. Any other path is an item of its own."""
    owner = path
    while owner := owner.rpartition("::")[0]:
        item = api.types.get(owner)
        if item and item.kind != "module":
            return api.canonical[item] + path.removeprefix(owner)
    return path


def problems(api: Api, current: set[str], released: set[str], entries: list[str]) -> list[str]:
    released_paths = paths_of(released)
    if too_wide := [entry for entry in entries if is_too_wide(entry, released_paths)]:
        return [f"a wildcard may cover only one new module or type, never a crate: {entry}" for entry in too_wide]

    added = paths_of(current) - released_paths
    listed = {path for path in added if any(covers(entry, path) for entry in entries)}

    allowed = {identity(api, path) for path in released_paths | listed}
    unlisted = {identity(api, path) for path in added} - allowed
    outermost = sorted(path for path in unlisted if path.rpartition("::")[0] not in unlisted)
    unused = [entry for entry in entries if not any(covers(entry, path) for path in listed)]

    return [f"new and not listed: {path}" for path in outermost] + [f"listed but not new: {entry}" for entry in unused]
