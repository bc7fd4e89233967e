"""Selects the entries of an input folder or pattern, with the rules of docs/data/files.md."""

import os
import stat
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath

from ._credentials import is_listed, is_private_key, is_public
from ._dvc import DvcOutputs
from ._rules import IGNORE_FILE, Inherited, Rules, git, matches_everything
from .errors import CausewayError

ENTRIES_MAX = 2_000_000
# The ignore files of SkyPilot and dstack. They can only leave out more, also what Git tracks.
OTHER_IGNORE_FILES = (".skyignore", ".dstackignore")
PLACEHOLDERS = (IGNORE_FILE, ".gitignore", ".gitkeep")
# The folders in which Hugging Face, DVC and git-annex store files by their content.
CACHES = ("/blobs/", "/.dvc/cache/", "/annex/objects/")


@dataclass(frozen=True)
class Selection:
    """A local folder, or the matches of a pattern in it, and its place in the run's folder."""

    place: str
    root: Path
    pattern: str | None = None
    is_named: bool = True
    # For a dataset: these count as tracked files.
    dvc: DvcOutputs | None = None


@dataclass(frozen=True)
class Entry:
    """A file, folder or link to send."""

    path: Path
    status: os.stat_result
    link: str | None


@dataclass
class Listing:
    """The selected entries, and what a user may not expect about them."""

    entries: list[Entry] = field(default_factory=list)
    ignored: list[Path] = field(default_factory=list)
    ignored_by_git: list[Path] = field(default_factory=list)
    followed: list[Path] = field(default_factory=list)
    special: list[Path] = field(default_factory=list)
    # Keys and logins that the user has not named, which are left out.
    credentials: list[Path] = field(default_factory=list)
    # The entries that a pattern or a `!` line names.
    named: set[Path] = field(default_factory=set)
    has_content: bool = False


def select(
    selection: Selection, base: Path, replaced: set[Path], follows_links: bool, arguments: Iterable[Path] = ()
) -> Listing:
    """Lists a selection without the entries that other inputs replace. `base` is the document's folder.

    `arguments` are the paths that the task's command names. They are sent even if they are credentials.
    """
    # A repository ignores its data sets, which is why they are named as inputs.
    scanner = _Scanner(selection, replaced, follows_links, "none" if selection.is_named else "all", Listing())
    listing = scanner.run(base)
    if listing.ignored and not listing.has_content:
        listing = replace(scanner, inherited=None if selection.is_named else "specific", listing=Listing()).run(base)

    listing.named.update(arguments, [selection.root] if selection.is_named else [])
    _leave_out_credentials(selection.root, listing)

    if selection.is_named and not selection.pattern:
        names = git(selection.root, "ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory")
        ignored = {selection.root / name for name in names}
        listing.ignored_by_git = [entry.path for entry in listing.entries if entry.path in ignored]
    return listing


def _leave_out_credentials(root: Path, listing: Listing) -> None:
    """A credential is sent if it is named, or in a named folder that has only credentials and their public parts."""
    followed = set(listing.followed)
    # The folder's own name counts, as in `huggingface/token`.
    start = len(root.parent.as_posix().rstrip("/")) + 1

    def is_credential(entry: Entry) -> bool:
        path = entry.path
        is_followed = bool(followed) and not followed.isdisjoint([path, *path.parents])
        if is_listed(path.as_posix()[start:]) or (is_followed and is_listed(path.resolve().as_posix())):
            return True
        return is_private_key(path, entry.status.st_size)

    files = [entry for entry in listing.entries if stat.S_ISREG(entry.status.st_mode)]
    found = {entry.path for entry in files if is_credential(entry)}
    if not found:
        return

    withheld = set(found)
    for named in listing.named & (found | {folder for path in found for folder in path.parents}):
        below = [named] if named in found else (entry.path for entry in files if entry.path.is_relative_to(named))
        if all(path in found or is_public(path.relative_to(root).as_posix()) for path in below):
            withheld = {path for path in withheld if not path.is_relative_to(named)}

    listing.entries = [entry for entry in listing.entries if entry.path not in withheld]
    listing.followed = [path for path in listing.followed if path not in withheld]
    listing.credentials = sorted(withheld)


def is_safe_link(target: str, depth: int) -> bool:
    """Allows `..` only at the start, where it climbs real folders, so that no chain of links can leave."""
    parts = PurePosixPath(target).parts
    climbs = parts.count("..")
    return not target.startswith("/") and ".." not in parts[climbs:] and climbs <= depth


# What is left of a pattern, name by name, in each way of matching it so far.
_Rests = set[tuple[str, ...]]


def _closure(rests: _Rests) -> _Rests:
    after = {rest[1:] for rest in rests if rest[:1] == ("**",)}
    return rests | _closure(after) if after else rests


def _step(rests: _Rests, name: str) -> _Rests:
    visible = (rest for rest in rests if rest and (rest[0].startswith(".") or not name.startswith(".")))
    matching = (rest for rest in visible if fnmatchcase(name, rest[0].replace("[^", "[!")))
    return _closure({rest if rest[0] == "**" else rest[1:] for rest in matching})


@dataclass(frozen=True)
class _Scope:
    own: Rules
    other: Rules
    git: Rules
    # Set within what Git's rules exclude, where only tracked files are listed.
    is_excluded: bool = False


@dataclass
class _Scanner:
    selection: Selection
    replaced: set[Path]
    follows_links: bool
    # None disregards all ignore files.
    inherited: Inherited | None
    listing: Listing

    def run(self, base: Path) -> Listing:
        root, pattern, own = self.selection.root, self.selection.pattern, Rules()
        for above in reversed(root.parents):
            if above.is_relative_to(base):
                own = own.with_file(above, above / IGNORE_FILE)
        scope = _Scope(own, Rules(), Rules())
        self._folder(root, scope, _closure({PurePosixPath(pattern).parts}) if pattern else None)
        return self.listing

    def _folder(self, folder: Path, scope: _Scope, rests: _Rests | None = None) -> None:
        names = sorted(os.listdir(folder))
        if self.selection.dvc:
            self.selection.dvc.read(folder, names)
        # The rules of a repository end at a submodule.
        if self.inherited and (folder == self.selection.root or ".git" in names):
            scope = _Scope(scope.own, scope.other, Rules.of_repository(folder, self.inherited))
        own = scope.own.with_file(folder, folder / IGNORE_FILE)
        other = scope.other
        for name in OTHER_IGNORE_FILES:
            other = other.with_file(folder, folder / name)
        scope = replace(scope, own=own, other=other, git=scope.git.with_file(folder, folder / ".gitignore"))
        for name in names:
            path = folder / name
            if path in self.replaced or not os.path.lexists(path):
                continue
            is_folder = not path.is_symlink() and path.is_dir()
            if rests is None:
                self._entry(path, is_folder, scope)
            elif () in (after := _step(rests, name)) and (is_folder or not str(self.selection.pattern).endswith("/")):
                if not matches_everything(str(self.selection.pattern)):
                    self.listing.named.add(path)
                self._add(path, scope, is_match=True)
            elif after and is_folder:
                self._folder(path, scope, after)

    def _entry(self, path: Path, is_folder: bool, scope: _Scope) -> None:
        is_included = scope.own.includes(path, is_folder) if self.inherited else None
        is_excluded = False
        if is_included is None and path.name == ".git":
            return
        if is_included is None and self.inherited and scope.other.includes(path, is_folder) is False:
            is_included = False
        if is_included is None and self.inherited:
            verdict = scope.git.includes(path, is_folder)
            is_excluded = scope.is_excluded or verdict is False
            is_environment = not verdict and is_folder and os.path.isfile(path / "pyvenv.cfg")
            is_data = is_excluded and self.selection.dvc is not None and self.selection.dvc.covers(path)
            is_included = not is_environment and (not is_excluded or is_data or path in scope.git.tracked)
        if is_included is False:
            self.listing.ignored.append(path)
            return

        if scope.own.names(path, is_folder):
            self.listing.named.add(path)
        self._add(path, replace(scope, is_excluded=is_excluded))

    def _add(self, path: Path, scope: _Scope, is_match: bool = False) -> None:
        if len(self.listing.entries) == ENTRIES_MAX:
            raise CausewayError(
                f"{self.selection.root} has more than {ENTRIES_MAX} entries: list some in {IGNORE_FILE}"
            )
        link = self._link(path) if path.is_symlink() else None
        # The pattern may not match the link's target, so send the file itself.
        link = None if is_match and path.is_file() else link
        status = path.lstat() if link else path.stat()
        if stat.S_IFMT(status.st_mode) not in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
            self.listing.special.append(path)
            return
        self.listing.entries.append(Entry(path, status, link))
        if stat.S_ISDIR(status.st_mode):
            self._folder(path, scope)
        # A tracked README does not make a named folder's data unwanted.
        elif path.name not in PLACEHOLDERS and not (self.selection.is_named and scope.is_excluded):
            self.listing.has_content = True

    def _link(self, link: Path) -> str | None:
        """The target of a link that stays in the folder, or None if its contents are sent."""
        root, real = self.selection.root, Path(os.path.realpath(link))
        target = os.readlink(link).replace(os.sep, "/")
        depth, is_inside = len(link.relative_to(root).parts) - 1, real.is_relative_to(root)
        if is_safe_link(target, depth) and (is_inside or not link.exists()):
            return target
        if is_inside:
            return Path("../" * depth, real.relative_to(root)).as_posix()
        is_cached = self.selection.is_named and link.is_file() and any(cache in real.as_posix() for cache in CACHES)
        if not (is_cached or (self.follows_links and link.exists())):
            advice = f"list it in {IGNORE_FILE}, name it as an input, or pass follow_links=True"
            raise CausewayError(f"{link} points outside {root}: {advice}")
        if link.is_dir() and any(above.resolve().is_relative_to(real) for above in link.parents):
            raise CausewayError(f"{link} is a link to a folder that contains it")
        self.listing.followed.append(link)
        return None
