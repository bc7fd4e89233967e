"""Finds the local files that decide an environment's installation.

The build gets the task's code and runs the real installer, so nothing here has to understand a format. It only has to
find what belongs in the build's key, and what the `workdir` lacks. So any word of a project's files counts that is the
path of a list of packages, of a package or of another project. The CLI's `project.rs` has the same rules.
"""

import hashlib
import json
import os
import re
from pathlib import Path

from ._rules import git

METADATA = ("pyproject.toml", "setup.py", "setup.cfg")
SETTINGS = ("uv.toml", "poetry.toml", ".condarc")
LOCKS = ("uv.lock", "poetry.lock")
BUILD_FILES = ("build.py", "CMakeLists.txt", "meson.build", "Cargo.toml", "Cargo.lock")

LISTS = (".txt", ".in", ".pip")
PACKAGES = (".whl", ".zip", ".tar.gz", ".tgz", ".tar.bz2")
COMPILED = (".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".cu", ".cuh", ".hip", ".pyx", ".pxd", ".rs", ".f90", ".cmake")
# A build may need these, but an edit of them changes no package.
PROSE = ("README", "LICENSE", "LICENCE", "COPYING")

# Words of a project's metadata which show that it compiles code, or takes its version from Git.
COMPILERS = ("ext_modules", "ext-modules", "scikit_build", "mesonpy", "maturin", "_rust", "build.py")
VERSIONERS = ("_scm", "-scm", "hatch-vcs", "versioneer", "dynamic-versioning", '"scm"')


class ProjectFiles:
    """The result of the search. All paths are absolute. `code` has the files that the `workdir` sends."""

    def __init__(self, file: Path, current: Path, workdir: Path | None, code: set[Path]) -> None:
        # The files and folders that the build gets as inputs of their own.
        self.sent: set[Path] = _existing(file.parent, SETTINGS)
        # The files of `code` that decide the installation too.
        self._deciding: set[Path] = set()
        self._projects: set[Path] = set()
        self._scanned: set[Path] = set()
        self._tag: str | None = None

        self._file = file
        self._current = current
        self._workdir = workdir
        self._code = code

        self._add_list(file)
        if file.name in (*METADATA, *LOCKS):
            self._add_own_project(file.parent)

    def folders(self) -> set[Path]:
        """The folders that the build's folder must include, besides what is sent."""
        workdir = self._related_workdir()
        return self._projects | ({workdir} if workdir else set())

    def layout(self, root: Path) -> bytes | None:
        """The file that describes the projects to a build whose folder stands for `root`, if there are any."""
        if not self._projects:
            return None

        lines = sorted(f"{_relative(root, path)} {_digest(path)}\n" for path in self._deciding)
        workdir = self._related_workdir()
        layout = {
            "code": "sha256:" + hashlib.sha256("".join(lines).encode(errors="replace")).hexdigest(),
            "current": _relative(root, self._current),
            "tag": self._tag,
            "workdir": _relative(root, workdir) if workdir else None,
        }
        return json.dumps(layout, separators=(",", ":"), ensure_ascii=False).encode(errors="replace")

    def _related_workdir(self) -> Path | None:
        return self._workdir if any(map(self._code_in, self._projects)) else None

    def _code_in(self, folder: Path) -> set[Path]:
        start = os.path.join(folder, "")
        return {path for path in self._code if str(path).startswith(start)}

    def _holds_task(self, folder: Path) -> bool:
        """Whether sending all of a folder would make each edit a new build."""
        return self._current.is_relative_to(folder) or self._file.is_relative_to(folder)

    def _add_list(self, file: Path) -> None:
        self.sent.add(file)
        self._scan(file)

    def _add_own_project(self, folder: Path) -> None:
        # A member of a uv workspace has its lock in the workspace's folder.
        above = [] if (folder / LOCKS[0]).exists() else list(folder.parents)
        workspaces = [one for one in above if f'"{_relative(one, folder)}"' in _text(one / LOCKS[0])]

        for project in [*workspaces[:1], folder]:
            self._add_project(project)
            self.sent |= _existing(project, SETTINGS)
            for lock in _existing(project, LOCKS):
                self._add_list(lock)

    def _add_project(self, folder: Path) -> None:
        if folder in self._projects:
            return
        self._projects.add(folder)

        code = self._code_in(folder)
        is_whole = not code and not self._holds_task(folder)
        if is_whole:
            self.sent.add(folder)

        metadata = ""
        for file in sorted(_existing(folder, (*METADATA, ".python-version"))):
            # A setup file that is sent with the code reaches the build from there.
            if not is_whole and not (file in code and file.name.startswith("setup.")):
                self.sent.add(file)
            metadata += _text(file)
            self._scan(file)

        compiles = _mentions(metadata, *COMPILERS)
        for path in code:
            is_requirements = path.name.endswith(LISTS) and "requirements" in _relative(folder, path)
            is_build_file = path.name in BUILD_FILES or path.name.endswith(COMPILED)
            if path.name in (*METADATA, "hatch_build.py", "VERSION") or is_requirements or (compiles and is_build_file):
                self._deciding.add(path)

        if not self._tag and _mentions(metadata, *VERSIONERS):
            self._tag = "".join(git(folder, "describe", "--tags", "--abbrev=0", "--match", "*[0-9]*")).strip() or None

    def _scan(self, file: Path) -> None:
        """Adds what the words of a file name."""
        if file in self._scanned:
            return
        self._scanned.add(file)

        # pip's paths are relative to the file, or to the folder in which it runs.
        is_list = file.name not in (*METADATA, *LOCKS)
        bases = {file.parent}
        if is_list:
            bases.update([self._current, *list(filter(_is_project, self._file.parents))[:1]])

        lines = {line.split("#")[0].strip().removeprefix("- ").lstrip() for line in _text(file).splitlines()}
        for line in sorted(line for line in lines if "sha256:" not in line):
            for path in {Path(os.path.normpath(base / word)) for word in _words(line) for base in bases}:
                if os.path.isfile(path):
                    self._add_named_file(path, line)
                elif os.path.isdir(path) and (is_list or path != file.parent):
                    self._add_named_folder(path, line, is_list)

    def _add_named_file(self, file: Path, line: str) -> None:
        """Other kinds of files are never sent: a project's settings may also name secrets and data."""
        if file.name.startswith(PROSE):
            self.sent |= {file} - self._code
        elif file.name.endswith(PACKAGES):
            self.sent.add(file)
        elif file.name.endswith(LISTS) or line.startswith(("-r", "-c", "--requirement", "--constraint")):
            self._add_list(file)

    def _add_named_folder(self, folder: Path, line: str, is_list: bool) -> None:
        has_links = line.startswith("-f") or _mentions(line, "find-links", "registry =")
        if has_links and self._holds_task(folder):
            self.sent.update(file for file in folder.iterdir() if file.name.endswith(PACKAGES))
        elif has_links:
            self.sent.add(folder)
        elif _is_project(folder):
            self._add_named_project(folder, line, is_list)

    def _add_named_project(self, folder: Path, line: str, is_list: bool) -> None:
        is_editable = line.startswith("-e") or _mentions(line, "editable", "develop", "virtual")
        is_path = _mentions(line, "path =", "path=", "directory =", "file:") or (is_list and "/" in line)
        is_copied = not is_editable and (is_path or (is_list and line.startswith(".")))

        # A bare word, such as a package's name, may be a folder's name by chance.
        if is_editable or is_copied or self._code_in(folder):
            self._add_project(folder)
        if is_copied:
            self._deciding |= self._code_in(folder)


def _words(line: str) -> set[str]:
    """The parts of a line that may be relative paths, with and without spaces."""
    phrases = [phrase.strip() for phrase in re.split(r"""["'=,;:@\[\](){}]""", re.sub(r"^-[rcef]", "", line))]
    return {word for phrase in phrases for word in [phrase, *phrase.split()] if word and word[0] not in "/\\"}


def _mentions(text: str, *words: str) -> bool:
    return any(word in text for word in words)


def _is_project(folder: Path) -> bool:
    return bool(_existing(folder, METADATA[:2]))


def _existing(folder: Path, names: tuple[str, ...]) -> set[Path]:
    return {folder / name for name in names if os.path.isfile(folder / name)}


def _relative(root: Path, path: Path) -> str:
    return path.relative_to(root).as_posix() if path.is_relative_to(root) else "."


def _digest(path: Path) -> str:
    if not os.path.isfile(path):
        return ""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _text(path: Path) -> str:
    content = path.read_bytes() if os.path.isfile(path) else b""
    return content.decode("utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace")
