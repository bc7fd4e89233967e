"""Ignore rules: the files that hold them, and what a Git repository adds."""

import codecs
import os
import re
import subprocess
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal, Self

from .errors import CausewayError

IGNORE_FILE = ".causewayignore"
CLASSES = {
    "[:digit:]": "0-9",
    "[:lower:]": "a-z",
    "[:upper:]": "A-Z",
    "[:alpha:]": "a-zA-Z",
    "[:alnum:]": "a-zA-Z0-9",
    "[:xdigit:]": "a-fA-F0-9",
    "[:space:]": " \t",
}
TOKEN = re.compile(r"\\.|(?<![^/])\*\*(?:/|$)|\*+|\[[!^]?.[^]]*]|\{[^{}]*}|.")

Inherited = Literal["all", "specific", "none"]
"""Which of a repository's rules from outside a folder apply to it. `specific` omits those like `*` and `scratch/**`."""


@dataclass(frozen=True)
class _Rule:
    # Matches absolute paths, with a trailing slash for a folder.
    pattern: re.Pattern[str]
    includes: bool
    matches_everything: bool


@dataclass(frozen=True)
class Rules:
    """The rules that apply in a folder, in rising precedence."""

    rules: tuple[_Rule, ...] = ()
    ignores_case: bool = False
    # The files that Git tracks, and the folders above them.
    tracked: set[Path] = field(default_factory=set)

    @classmethod
    def of_repository(cls, folder: Path, inherited: Inherited) -> Self:
        """What applies to `folder` before its own .gitignore. Empty outside a repository."""
        top = next((top for top in [folder, *folder.parents] if os.path.exists(top / ".git")), None)
        if top is None:
            return cls()
        rules = cls(ignores_case=git(folder, "config", "-z", "--bool", "core.ignoreCase") == ["true"])
        for name in git(folder, "ls-files", "-z"):
            path = folder / name
            while path not in rules.tracked:
                rules.tracked.add(path)
                path = path.parent
        if inherited == "none":
            return rules
        default = os.path.join(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "git/ignore")
        [excludes] = git(folder, "config", "-z", "--path", "core.excludesFile") or [default]
        # In a submodule or a linked worktree, .git is a file that leads to the repository's data.
        own = top / (_text(top / ".git").rstrip().removeprefix("gitdir: ") or ".git")
        files = [(top, top / excludes), (top, own / _text(own / "commondir").rstrip() / "info/exclude")]
        files += [(above, above / ".gitignore") for above in reversed(folder.parents) if above.is_relative_to(top)]
        for base, file in files:
            rules = rules.with_file(base, file, inherited)
        return rules

    def with_file(self, base: Path, file: Path, inherited: Inherited = "all") -> Self:
        """Adds the rules of `file`, which are relative to `base`."""
        added = []
        for line in re.split("[\r\n]", _text(file)):
            line = line if line.endswith("\\ ") else line.rstrip()
            if not line or line.startswith("#") or (inherited != "all" and line.split("/")[-1] in ("*", "**")):
                continue
            pattern = line.removeprefix("!").removesuffix("/")
            start = re.escape(base.as_posix().rstrip("/")) + ("/" if "/" in pattern else "/(?:.*/)?")
            body = translate(pattern.removeprefix("/"), file.name == IGNORE_FILE)
            end = "(?<!/)/" if line.endswith("/") else "(?<!/)/?"
            try:
                flags = re.DOTALL | (re.IGNORECASE if self.ignores_case else re.NOFLAG)
                compiled = re.compile(start + body + end, flags)
                added.append(_Rule(compiled, line.startswith("!"), matches_everything(line)))
            except re.error as error:
                # Git skips a line that is not a pattern. In our own file, that could send what was meant to stay.
                if file.name == IGNORE_FILE:
                    raise CausewayError(f"{file}: {line!r} is not a pattern: {error.msg}") from error
        return replace(self, rules=(*self.rules, *added))

    def includes(self, path: Path, is_folder: bool) -> bool | None:
        """Whether the rules include or exclude an entry, if any of them matches it."""
        rule = self._deciding(path, is_folder)
        return rule.includes if rule else None

    def names(self, path: Path, is_folder: bool) -> bool:
        """Whether a `!` line includes an entry by its name, and not as one of everything in a folder."""
        rule = self._deciding(path, is_folder) if self.rules else None
        return rule is not None and rule.includes and not rule.matches_everything

    def _deciding(self, path: Path, is_folder: bool) -> _Rule | None:
        text = path.as_posix() + "/" * is_folder
        return next((rule for rule in reversed(self.rules) if rule.pattern.fullmatch(text)), None)


def matches_everything(pattern: str) -> bool:
    """Whether a pattern matches whatever is in a folder, as `!*/` and `src/**` do."""
    return pattern.removeprefix("!").rstrip("/").split("/")[-1] in ("*", "**")


def translate(pattern: str, has_braces: bool) -> str:
    """A regular expression for the entry itself. The libraries for this syntax also match everything below it."""

    def translated(token: str) -> str:
        if token.startswith("*"):
            return {"**/": "(?:.*/)?", "**": ".+" if pattern.endswith("/**") else "[^/]*"}.get(token, "[^/]*")
        if len(token) == 1 or token.startswith("\\"):
            return "[^/]" if token == "?" else re.escape(token[-1])
        inner = token[1:-1]
        if token.startswith("["):
            is_negated = inner[0] in "!^"
            return "(?!/)[" + "^" * is_negated + re.escape(inner[is_negated:]).replace("\\-", "-") + "]"
        if has_braces:
            return "(?:" + "|".join(translate(one, False) for one in inner.split(",")) + ")"
        return r"\{" + translate(inner, False) + r"\}"

    for name, members in CLASSES.items():
        pattern = pattern.replace(name, members)
    return "".join(map(translated, TOKEN.findall(pattern)))


def _text(file: Path) -> str:
    """Reads a file, also as editors on Windows save it. Empty if there is none."""
    content = file.read_bytes() if os.path.isfile(file) else b""
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        return content.decode("gb18030", "replace")


def git_commit(folder: Path) -> str | None:
    """The commit that `folder` is at. It ends in `-dirty` if tracked files in the folder differ from it."""
    commit = "".join(git(folder, "rev-parse", "--verify", "--quiet", "HEAD")).strip()
    if not re.fullmatch("[0-9a-f]+", commit):
        return None
    changes = git(folder, "--no-optional-locks", "status", "-z", "--untracked-files=no", "--", ".")
    return commit + "-dirty" if changes else commit


def git(folder: Path, *arguments: str) -> list[str]:
    """The NUL-terminated items that a Git command prints. None if it fails."""
    # In a hook, these would select the hook's repository for a submodule too.
    env = {name: os.environ[name] for name in os.environ.keys() - {"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"}}
    # That setting would make Git run a program which the repository names.
    command = ["git", "-c", "core.fsmonitor=", *arguments]
    try:
        done = subprocess.run(command, cwd=folder, env=env, stdin=subprocess.DEVNULL, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return []
    return [os.fsdecode(item) for item in done.stdout.split(b"\0") if item]
