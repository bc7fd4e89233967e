#!/usr/bin/env python3
"""Records a released commit in tests/released, and moves this clone to the next version.

docs/internals/releases.md has the procedure. If a step fails, no release is recorded, and the command can be repeated.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RELEASED = ROOT / "tests/released"
# Each file that states the version, and the starts of those lines.
VERSION_LINES = {
    "Cargo.toml": 'version = "',
    "sdk/python/pyproject.toml": 'version = "',
    "packaging/helm/Chart.yaml": "(?:version|appVersion): ",
}


def output_of(*command: str, **variables: str) -> str:
    result = subprocess.run(command, cwd=ROOT, env=os.environ | variables, stdout=subprocess.PIPE, check=False)
    if result.returncode != 0:
        sys.exit(f"record-release: `{' '.join(command)}` failed")
    return result.stdout.decode().strip()


def version_at(commit: str) -> str:
    match = re.search(r'^version = "(\d+\.\d+\.\d+)"', output_of("git", "show", f"{commit}:Cargo.toml"), re.MULTILINE)
    if not match:
        sys.exit(f"record-release: Cargo.toml of {commit} has no version like 1.2.3")
    return match[1]


def begin_next_version(version: str) -> None:
    """Changes nothing where that has been done already."""
    major, minor, _ = version.split(".")
    following = f"{major}.{int(minor) + 1}.0"

    for name, start in VERSION_LINES.items():
        path = ROOT / name
        text = path.read_text()
        changed = re.sub(rf"^({start}){re.escape(version)}\b", rf"\g<1>{following}", text, flags=re.MULTILINE)
        if changed != text:
            path.write_text(changed)

    changelog = ROOT / "CHANGELOG.md"
    headings = f"## {following} (unreleased)\n\n## {version}\n"
    changelog.write_text(changelog.read_text().replace(f"## {version} (unreleased)\n", headings))


def copy_data(archive: Path, draft: Path) -> None:
    """The nodes' clocks will be set to the first full hour after the archive's last change."""
    with tarfile.open(archive) as members:
        last_change = datetime.fromtimestamp(max(member.mtime for member in members), UTC)

    shutil.copyfile(archive, draft / "data.tar.xz")
    (draft / "recorded-at").write_text(f"{last_change + timedelta(hours=1):%Y-%m-%dT%H}:00:00Z\n")


def run_recording_tests(program: Path, draft: Path) -> None:
    nextest = Path(output_of("scripts/nextest.sh"))
    variables = {
        "PATH": f"{os.environ['PATH']}:{nextest.parent}",
        "CAUSEWAY_OLD": str(program),
        "CAUSEWAY_RECORD": str(draft),
    }

    selection = ["--run-ignored", "all", "golden", "record_the_release"]
    output_of("scripts/cargo.py", "nextest", "run", "--workspace", *selection, **variables)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the released commit")
    parser.add_argument("--archive", type=Path, help="a data.tar.xz that the release has written, to record as it is")
    arguments = parser.parse_args()

    commit = output_of("git", "rev-parse", "--verify", "--short=7", f"{arguments.commit}^{{commit}}")[:7]
    version = version_at(commit)
    last = (RELEASED / "last-release").read_text().strip()
    if version_at(last) == version or (RELEASED / commit).exists():
        sys.exit(f"record-release: {version} is recorded already, and a release's files never change")
    if arguments.archive and not (arguments.archive.is_file() and tarfile.is_tarfile(arguments.archive)):
        sys.exit(f"record-release: {arguments.archive} is not a tar archive")

    # With different versions, the two builds share their dependencies.
    begin_next_version(version)
    program = Path(output_of("scripts/old-release.sh", commit))

    with tempfile.TemporaryDirectory() as temporary:
        draft = Path(temporary) / commit
        draft.mkdir()
        if arguments.archive:
            copy_data(arguments.archive, draft)

        run_recording_tests(program, draft)
        shutil.move(draft, RELEASED)

    (RELEASED / "last-release").write_text(f"{commit}\n")
    print(f"Recorded {version} in tests/released/{commit}. Run `make upgrade-test` and `.ci/run`, and commit.")


if __name__ == "__main__":
    main()
