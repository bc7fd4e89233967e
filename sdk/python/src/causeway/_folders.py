"""Selects the entries of an input folder or pattern, with the rules of docs/files.md."""

import glob
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from pathspec import GitIgnoreSpec

from .errors import CausewayError

# Each folder with ignore files, outermost first, and its rules.
Rules = Sequence[tuple[Path, GitIgnoreSpec]]


def _rules(folder: Path, names: Sequence[str]) -> Rules:
    files = [folder / name for name in names if (folder / name).is_file()]
    lines = [line for file in files for line in file.read_text("utf-8-sig", "surrogateescape").splitlines()]
    return [(folder, GitIgnoreSpec.from_lines(lines))] if lines else []


def _is_ignored(path: Path, is_folder: bool, rules: Rules) -> bool:
    for folder, spec in reversed(rules):
        verdict = spec.check_file(path.relative_to(folder).as_posix() + "/" * is_folder).include
        if verdict is not None:
            return verdict
    return path.name in (".git", ".causeway") or (is_folder and (path / "pyvenv.cfg").is_file())


def _walk(folder: Path, rules: Rules | None) -> Iterator[Path]:
    """Yields the files, folders and links below `folder`. Without `rules`, ignore files have no effect."""
    if rules is not None:
        rules = [*rules, *_rules(folder, [".gitignore", ".causewayignore"])]
    for path in sorted(folder.iterdir()):
        is_folder = path.is_dir() and not path.is_symlink()
        if (is_folder or path.is_symlink() or path.is_file()) and not _is_ignored(path, is_folder, rules or []):
            yield path
            if is_folder:
                yield from _walk(path, rules)


def folder_entries(folder: Path, base: Path, is_named: bool) -> list[Path]:
    """The entries to send of `folder`. `base` is the document's folder."""
    entries = list(_walk(folder, _rules(base, [".causewayignore"]) if base in folder.parents else []))
    if is_named and not any(path.is_file() and not path.name.endswith("ignore") for path in entries):
        return list(_walk(folder, None))
    return entries


def pattern_entries(pattern: str, base: Path) -> tuple[Path, list[Path]]:
    """The pattern's last folder without a wildcard, and the entries that it selects."""
    parts = Path(pattern).parts
    fixed = next(index for index, part in enumerate(parts) if glob.has_magic(part))
    root = base.joinpath(*parts[:fixed]).resolve()
    rest = "/".join(parts[fixed:]) + "/" * pattern.endswith("/")
    matches = {root / match for match in glob.glob(rest, root_dir=root, recursive=True)}
    if not matches:
        raise CausewayError(f"no file matches the input {pattern!r}")
    folders = [match for match in matches if match.is_dir() and not match.is_symlink()]
    return root, sorted(matches.union(*(folder_entries(folder, base, True) for folder in folders)))


def link_target(link: Path, root: Path) -> str:
    """The target of a link, relative to its folder. It must stay inside `root`."""
    target = Path(os.path.realpath(link))
    if not target.is_relative_to(root):
        raise CausewayError(f"{link} points outside {root}: list it in .causewayignore, or name it as an input")
    return os.path.relpath(target, link.parent)
