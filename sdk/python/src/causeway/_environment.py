"""Turns the local files of a document's `environment` into inputs, with the files that they refer to."""

import os
import re
from collections.abc import Callable
from pathlib import Path, PurePosixPath

from .errors import CausewayError
from .models import Json

SOURCES = PurePosixPath(".causeway-requirements")
PROJECT_FILES = ("pyproject.toml", "uv.lock", ".python-version")


def with_environment_inputs(document: Json, locate: Callable[[str], Path]) -> Json:
    """Returns a document in its long form with an input for each local file, which its environment then names."""
    environment: Json = document.get("environment") or {}
    if not environment:
        return document

    def absolute(name: str) -> Path:
        return Path(os.path.abspath(locate(name)))

    file = environment.get("file")
    uploaded = {entry["path"] for entry in document["inputs"] if "from" not in entry}
    local = {name: absolute(name) for name in [file, *environment.get("inputs", [])] if name and name not in uploaded}
    if missing := [path for path in local.values() if not path.exists()]:
        raise CausewayError(f"environment: there is no file or folder {missing[0]}")

    paths: set[Path] = set()
    if file in local and local[file].name in PROJECT_FILES:
        _add_project(local[file].parent, paths)
    elif file in local:
        _add_requirements(local[file], absolute("."), paths)
    paths |= set(local.values())

    folders = [absolute("."), *(folder for path in sorted(paths)[:1] for folder in [path, *path.parents])]
    root = next(one for one in folders if one.is_dir() and all(path.is_relative_to(one) for path in paths))
    places = {path: str(SOURCES / path.relative_to(root).as_posix()) for path in sorted(paths)}

    # A workspace's stored document may have the files of an earlier environment.
    def is_stale(place: str) -> bool:
        is_earlier = file in local and PurePosixPath(place).is_relative_to(SOURCES)
        return place in places.values() or (is_earlier and place not in environment.get("inputs", []))

    inputs = [entry for entry in document["inputs"] if not is_stale(entry["path"])]
    inputs += [{"path": place, "from": str(path)} for path, place in places.items()]

    renamed = {name: places[path] for name, path in local.items()}
    environment = {**environment, "inputs": [renamed.get(name, name) for name in environment.get("inputs", [])]}
    if file:
        environment["file"] = renamed.get(file, file)
    return {**document, "environment": environment, "inputs": inputs}


def _text(path: Path) -> str:
    content = path.read_bytes() if path.is_file() else b""
    return content.decode("utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace")


def _joined(folder: Path, name: str) -> Path:
    return Path(os.path.normpath(folder / name))


def _add_requirements(file: Path, current: Path, paths: set[Path]) -> None:
    """Adds a file in pip's or conda's format. pip's paths are relative to `current`, or to the file."""
    if not file.is_file() or file in paths:
        return
    paths.add(file)

    for line in _text(file).splitlines():
        line = line.split(" #")[0].strip().removeprefix("- ").lstrip()
        if included := re.match(r"(?:--requirement|--constraint|-r|-c)[ =]*(?:file:)?(.+)", line):
            _add_requirements(_joined(file.parent, included[1]), current, paths)
        elif named := re.match(r"(?:(?:--editable|--find-links|-e|-f)[ =]*(?:file:)?|(?=\.))([^\[;]+)", line):
            name = named[1].strip()
            found = next(filter(Path.exists, [_joined(current, name), _joined(file.parent, name)]), None)
            if found and (found == current or name in (".", "./")):
                # The project's code comes with each task, so the build needs only its dependencies.
                paths.update(filter(Path.is_file, [found / PROJECT_FILES[0]]))
            elif found:
                paths.add(found)


def _add_project(folder: Path, paths: set[Path]) -> None:
    paths.update(filter(Path.is_file, [folder / name for name in PROJECT_FILES]))

    lock = _text(folder / "uv.lock")
    sources = re.findall(r'^source = \{ (?:editable|directory|path) = "(.*?)"', lock, re.MULTILINE)
    paths.update(path for name in sources if (path := _joined(folder, name)) != folder and path.exists())
