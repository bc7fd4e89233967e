"""The files and folders that DVC manages. DVC lists them in `.gitignore`, although they are the data."""

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

_KEY = re.compile(r"([ -]*)([^\s#:][^:]*):(?: +(.*?))?(?: +#.*)? *")


class DvcOutputs:
    """The outputs that the folders above `root` declare, and those of each folder that is read."""

    def __init__(self, root: Path) -> None:
        self._outputs: set[Path] = set()
        self._parents: set[Path] = set()

        top = next((folder for folder in (root, *root.parents) if os.path.isdir(folder / ".dvc")), root)
        for folder in root.parents:
            if folder.is_relative_to(top):
                self.read(folder, os.listdir(folder))

    def read(self, folder: Path, names: Iterable[str]) -> None:
        for name in names:
            if name == "dvc.lock":
                self._read_pipeline(folder)
            elif name.endswith(".dvc") and name != ".dvc":
                values = list(_values(folder / name))
                paths = [value for keys, value in values if keys == ("outs", "path")]
                for path in paths or [name.removesuffix(".dvc")]:
                    self._add(folder / dict(values).get(("wdir",), "") / path)

    def covers(self, path: Path) -> bool:
        """Whether `path` is an output, lies in one, or contains one."""
        return path in self._parents or not self._outputs.isdisjoint((path, *path.parents))

    def missing(self, root: Path) -> list[Path]:
        """The outputs below `root` that are not checked out."""
        return sorted(path for path in self._outputs if path.is_relative_to(root) and not path.exists())

    def _read_pipeline(self, folder: Path) -> None:
        definitions = _values(folder / "dvc.yaml")
        wdirs = {keys[1]: value for keys, value in definitions if keys[2:] in (("wdir",), ("do", "wdir"))}

        for keys, value in _values(folder / "dvc.lock"):
            if keys[2:] == ("outs", "path"):
                # The stages of a `foreach` or a `matrix` are named NAME@ITEM.
                self._add(folder / wdirs.get(keys[1].partition("@")[0], "") / value)

    def _add(self, path: Path) -> None:
        output = Path(os.path.normpath(path))
        self._outputs.add(output)
        self._parents.update(output.parents)


def _values(file: Path) -> Iterator[tuple[tuple[str, ...], str]]:
    """Each value with the keys above it. Reads only YAML's block style, which DVC writes."""
    keys: dict[int, str] = {}
    for line in file.read_text("utf-8", "replace").splitlines() if file.is_file() else []:
        if match := _KEY.fullmatch(line):
            column = len(match[1])
            keys = {indent: key for indent, key in keys.items() if indent < column} | {column: match[2]}
            if match[3]:
                yield tuple(keys.values()), match[3].strip("'\"")
