"""Finds the Git commit of the folder from which a task is submitted without the `causeway` program."""

import os
import re
import subprocess
from pathlib import Path


def git_commit(folder: Path, sent: list[str]) -> str | None:
    """The commit that `folder` is at. It ends in `-dirty` if a tracked file differs, or a `sent` one is not tracked."""
    commit = _git(folder, "rev-parse", "--verify", "--quiet", "HEAD")
    if not re.fullmatch("[0-9a-f]+", commit):
        return None

    changes = _git(folder, "--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "--", ".")
    new = sent and _git(folder, "--literal-pathspecs", "ls-files", "--others", "--exclude-standard", "--", *sent)
    return commit + "-dirty" if changes or new else commit


def _git(folder: Path, *arguments: str) -> str:
    """What a Git command prints. Empty if it fails."""
    # In a hook, these would select the hook's repository for a submodule too.
    env = {name: os.environ[name] for name in os.environ.keys() - {"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"}}
    # That setting would make Git run a program which the repository names.
    command = ["git", "-c", "core.fsmonitor=", *arguments]
    try:
        done = subprocess.run(command, cwd=folder, env=env, stdin=subprocess.DEVNULL, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return ""
    return os.fsdecode(done.stdout).strip()
