"""What differs on Windows and macOS: names, case, modes and line ends. The rules are the CLI's (docs/data/files.md)."""

import logging
import os
import re
import stat
import tempfile
from pathlib import Path, PurePosixPath

from .errors import CausewayError

IS_WINDOWS = os.name == "nt"
# The last range stands for the bytes of a name that are not UTF-8.
FORBIDDEN = re.compile('[\0-\x1f<>:"\\\\|?*\udc80-\udcff]')
DEVICE = re.compile(r"(CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(COM|LPT)[0-9¹²³]) *(\..*)?", re.IGNORECASE)
MOUNT_POINT_TAG = 0xA0000003
NAMES_SHOWN = 5


def windows_name(name: str) -> str:
    """Writes what a name cannot have on Windows as %XX, so that `C:x` is an ordinary name that stays in its folder."""

    def escaped(letter: str) -> str:
        return f"%{ord(letter) & 0xFF:02X}"

    name = FORBIDDEN.sub(lambda match: escaped(match[0]), name)
    # Windows drops a final dot or space.
    if name.endswith((".", " ")):
        name = name[:-1] + escaped(name[-1])
    return escaped(name[0]) + name[1:] if DEVICE.fullmatch(name) else name


def is_link(path: Path) -> bool:
    """Whether `path` is a symbolic link, or a junction of Windows."""
    if not os.path.lexists(path):
        return False
    return path.is_symlink() or getattr(path.lstat(), "st_reparse_tag", 0) == MOUNT_POINT_TAG


def is_safe_link(target: str, depth: int) -> bool:
    """Allows `..` only at the start, where it climbs real folders, so that no chain of links can leave."""
    parts = PurePosixPath(target).parts
    climbs = parts.count("..")
    return not target.startswith("/") and ".." not in parts[climbs:] and climbs <= depth


def mode_of(path: Path, status: os.stat_result) -> int:
    """The permission bits to send. Windows has none, so scripts with a #! line and Linux programs are executable."""
    if not IS_WINDOWS:
        return status.st_mode & 0o777
    return 0o644 if stat.S_ISREG(status.st_mode) and not _head(path).startswith((b"#!", b"\x7fELF")) else 0o755


def has_windows_line_ends(path: Path, status: os.stat_result) -> bool:
    """Whether the first line of a shell script, or an executable's #! line, ends in CRLF."""
    if not stat.S_ISREG(status.st_mode) or not (path.suffix == ".sh" or mode_of(path, status) & stat.S_IXUSR):
        return False
    line = _head(path).split(b"\n")[0]
    return line.endswith(b"\r") and (path.suffix == ".sh" or line.startswith(b"#!"))


def _head(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(256)


def _ignores_case(folder: Path) -> bool:
    with tempfile.NamedTemporaryFile(prefix=".causeway-CASE-", dir=folder) as probe:
        return (folder / Path(probe.name).name.lower()).exists()


class Names:
    """The names of one download into an existing folder."""

    def __init__(self, root: Path) -> None:
        self._ignores_case = _ignores_case(root)
        self._files: dict[str, str] = {}
        self._escaped: list[str] = []
        self.links: list[str] = []

    def parts(self, name: str) -> tuple[str, ...]:
        """The local names of a run's path, none of which leaves its folder."""
        path = PurePosixPath(name)
        if path.is_absolute() or ".." in path.parts:
            raise CausewayError(f"the output {name!r} leaves the folder")
        return tuple(map(windows_name, path.parts)) if IS_WINDOWS else path.parts

    def add_file(self, name: str) -> None:
        """Fails if the file would replace the folder itself, or another file of this download."""
        name, local = str(PurePosixPath(name)), "/".join(self.parts(name))
        if not local:
            raise CausewayError("an output has no name")
        if local != name:
            self._escaped.append(local)
        if self._ignores_case and (first := self._files.setdefault(name.lower(), name)) != name:
            advice = "download into a folder that is case-sensitive"
            raise CausewayError(f"{first!r} and {name!r} differ only in case, which this disk ignores: {advice}")

    def report(self) -> None:
        """Names what was written in another form."""
        for note, names in [
            ("names that Windows does not allow were saved as", self._escaped),
            ("links were saved as files that hold their targets:", self.links),
        ]:
            if names:
                logging.getLogger("causeway").warning("%s %s (%d in all)", note, names[:NAMES_SHOWN], len(names))
