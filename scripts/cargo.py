#!/usr/bin/env python3
"""Runs cargo so that all clones on this machine share what they compile from the same content.

Cargo records absolute paths and compares modification times, and both differ in a new clone. So cargo reaches the
clone through a link in the target folder, and when another clone takes over that link, its unchanged files get the
times that cargo last saw. Clones that build at the same time need a CARGO_TARGET_DIR each.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

CLONE = Path(__file__).resolve().parent.parent
# Folders that no build reads: these at the top of the clone, and those anywhere.
OUTPUT_FOLDERS = {"target", "ring", "dist"}
TOOL_FOLDERS = {".git", "node_modules", "__pycache__"}


class Source(NamedTuple):
    """A file or folder as cargo last saw it. Build scripts watch folders."""

    digest: str
    modified_ns: int


def target_folder() -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return Path(os.environ.get("CARGO_TARGET_DIR") or cache / "causeway/target").resolve()


def clone_id() -> str:
    """Tells this clone from an earlier one at the same path."""
    marker = CLONE / ".cargo/clone-id"
    if not marker.exists():
        marker.write_text(uuid.uuid4().hex)
    return f"{CLONE} {marker.read_text()}"


def entries(folder: Path) -> list[Path]:
    left_out = TOOL_FOLDERS | OUTPUT_FOLDERS if folder == CLONE else TOOL_FOLDERS
    return [folder / name for name in sorted(os.listdir(folder)) if name not in left_out]


def source_paths(folder: Path, target: Path) -> Iterator[Path]:
    for path in entries(folder):
        if path == target or path.is_symlink() or not os.access(path, os.R_OK):
            continue

        if path.is_dir():
            yield path
            yield from source_paths(path, target)
        elif path.is_file():
            yield path


def digest_of(path: Path) -> str:
    digest = hashlib.sha256()
    if path.is_dir():
        digest.update(os.fsencode("/".join(entry.name for entry in entries(path))))
    else:
        with path.open("rb") as file:
            while block := file.read(1 << 20):
                digest.update(block)
    return digest.hexdigest()


def adopt(path: Path, recorded: Source | None) -> Source:
    """Dates a file of a newly linked clone: as recorded if its content is the same, and otherwise now."""
    digest = digest_of(path)
    if recorded and recorded.digest == digest:
        os.utime(path, ns=(recorded.modified_ns, recorded.modified_ns))
    else:
        os.utime(path)
    return Source(digest, path.stat().st_mtime_ns)


def observe(path: Path, recorded: Source | None) -> Source:
    modified_ns = path.stat().st_mtime_ns
    if recorded and recorded.modified_ns == modified_ns:
        return recorded
    return Source(digest_of(path), modified_ns)


def record_sources(target: Path) -> None:
    record_path = target / "sources.json"
    record = json.loads(record_path.read_bytes()) if record_path.exists() else {}
    recorded = {name: Source(*fields) for name, fields in record.get("sources", {}).items()}
    update = observe if record.get("clone") == clone_id() else adopt

    sources = {}
    for path in source_paths(CLONE, target):
        name = str(path)[len(str(CLONE)) :]
        try:
            sources[name] = update(path, recorded.get(name))
        except FileNotFoundError:
            continue  # an editor's temporary file

    draft = record_path.with_suffix(f".{os.getpid()}")
    draft.write_text(json.dumps({"clone": clone_id(), "sources": sources}))
    draft.replace(record_path)


@contextmanager
def linked_clone(target: Path) -> Iterator[Path]:
    """Points the target folder's link at this clone, and keeps other clones from changing it meanwhile."""
    link = target / "source"
    with (target / "source-users.lock").open("w") as users:
        with (target / "source-entry.lock").open("w") as entry:
            fcntl.flock(entry, fcntl.LOCK_EX)
            if link.resolve() != CLONE:
                try:
                    fcntl.flock(users, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    sys.exit(f"{link.resolve()} is using {target}. Wait for it, or set another CARGO_TARGET_DIR.")
                link.unlink(missing_ok=True)
                link.symlink_to(CLONE)

            fcntl.flock(users, fcntl.LOCK_SH)
            record_sources(target)

        yield link

        # Cargo may have compiled a file that was edited while it ran.
        record_sources(target)


def write_if_changed(path: Path, text: str) -> None:
    if not path.exists() or path.read_bytes() != text.encode():
        path.write_bytes(text.encode())


def output_of(*command: str) -> str | None:
    """None if the command fails or is not installed."""
    try:
        return subprocess.check_output(command, cwd=CLONE, text=True, stderr=subprocess.DEVNULL).strip()
    except (subprocess.CalledProcessError, FileNotFoundError):
        return None


def lint_variables(target: Path, link: Path) -> dict[str, str]:
    """Makes the build run clippy too. Cargo stores each wrapper's builds apart, so plain cargo never changes ours."""
    if not output_of("clippy-driver", "--version"):
        return {"RUSTC_WORKSPACE_WRAPPER": "/usr/bin/env"}

    # Clippy resolves links in the path of its settings, which would tie each build to one clone.
    write_if_changed(target / "clippy.toml", (CLONE / "clippy.toml").read_text())
    return {"RUSTC_WORKSPACE_WRAPPER": str(link / "scripts/rustc.sh"), "CLIPPY_CONF_DIR": str(target)}


def write_stamp(folder: Path) -> None:
    """Writes the commit and the manual's table, which only the programs include; see `node_portal::stamp::Stamp`."""
    folder.mkdir(exist_ok=True)

    # A source archive may be unpacked inside another repository, whose commit is not ours.
    is_checkout = output_of("git", "ls-files", "--error-unmatch", "Cargo.toml")
    commit = is_checkout and output_of("git", "rev-parse", "--short=12", "HEAD")
    write_if_changed(folder / "commit", os.environ.get("CAUSEWAY_COMMIT", commit or "unknown"))

    pages = (CLONE / "node/interfaces/portal/manual.txt").read_text().splitlines()
    pages += [str(path.relative_to(CLONE)) for path in (CLONE / "docs").rglob("*")]
    served = sorted(page for page in pages if page.endswith((".md", ".png", ".toml")) and "/." not in page)
    rows = [f'(r#"{page}"#, include_bytes!(r#"../source/{page}"#)),\n' for page in served]
    write_if_changed(folder / "manual.rs", f"&[\n{''.join(rows)}]\n")


def main() -> int:
    target = target_folder()
    target.mkdir(parents=True, exist_ok=True)

    with linked_clone(target) as link:
        arguments = sys.argv[1:]
        options_end = arguments.index("--") if "--" in arguments else len(arguments)
        arguments.insert(options_end, f"--manifest-path={link}/Cargo.toml")

        write_stamp(target / "stamp")
        variables = {**os.environ, **lint_variables(target, link)}
        variables.update(CARGO_TARGET_DIR=str(target), CAUSEWAY_STAMP=str(target / "stamp"))

        # Open descriptors include make's job server.
        cargo = subprocess.Popen(["cargo", *arguments], cwd=CLONE, env=variables, close_fds=False)
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the terminal sends it to cargo too
        signal.signal(signal.SIGTERM, lambda *_: cargo.terminate())
        return cargo.wait()


if __name__ == "__main__":
    sys.exit(main())
