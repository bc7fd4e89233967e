"""Turns the local files of a document's `environment` into inputs, with the files that they refer to."""

import os
import stat
from collections.abc import Callable
from pathlib import Path, PurePosixPath

from ._folders import Selection, select
from ._project import ProjectFiles
from .errors import CausewayError
from .models import Json

SOURCES = PurePosixPath(".causeway-requirements")
LAYOUT = SOURCES / ".causeway-layout.json"


def with_environment_inputs(
    document: Json, locate: Callable[[str], Path], store: Callable[[bytes], Json], follows_links: bool
) -> Json:
    """Returns a document in its long form with an input for each local file, which its environment then names.

    `store` prepares an upload, and returns its digest and size.
    """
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

    current = absolute(".")
    paths = set(local.values())
    found = None
    if file in local:
        workdir = absolute(document["workdir"]) if document.get("workdir") else None
        code = _code_in(workdir, current, document, follows_links) if workdir else set()
        found = ProjectFiles(local[file], current, workdir, code)
        paths |= found.sent

    spanned = paths | (found.folders() if found else set())
    folders = [current, *(folder for path in sorted(spanned)[:1] for folder in [path, *path.parents])]
    root = next(one for one in folders if one.is_dir() and all(path.is_relative_to(one) for path in spanned))
    places = {path: str(SOURCES / path.relative_to(root).as_posix()) for path in sorted(paths)}

    # A workspace's stored document may have the files of an earlier environment.
    def is_stale(place: str) -> bool:
        is_earlier = file in local and PurePosixPath(place).is_relative_to(SOURCES)
        return place in places.values() or (is_earlier and place not in environment.get("inputs", []))

    inputs = [entry for entry in document["inputs"] if not is_stale(entry["path"])]
    inputs += [{"path": place, "from": str(path)} for path, place in places.items()]
    if found and (layout := found.layout(root)):
        inputs.append({"path": str(LAYOUT), **store(layout)})

    renamed = {name: places[path] for name, path in local.items()}
    environment = {**environment, "inputs": [renamed.get(name, name) for name in environment.get("inputs", [])]}
    if file:
        environment["file"] = renamed.get(file, file)
    return {**document, "environment": environment, "inputs": inputs}


def _code_in(workdir: Path, current: Path, document: Json, follows_links: bool) -> set[Path]:
    """The files that the `workdir` sends. If it cannot be listed, reading it reports that."""
    root = workdir.resolve()
    replaced = {root / entry["path"] for entry in document["inputs"]} - {root}
    try:
        listing = select(Selection(".", root, is_named=False), current, replaced, follows_links)
    except (CausewayError, OSError):
        return set()
    return {workdir / one.path.relative_to(root) for one in listing.entries if not stat.S_ISDIR(one.status.st_mode)}
