#!/usr/bin/env python3
"""Builds every target, and fails on any warning of rustc or clippy. Cargo repeats those of crates that are up to date."""

import json
import subprocess
import sys
from pathlib import Path

CARGO = Path(__file__).resolve().parent.parent / "cargo.py"


def main() -> None:
    if subprocess.call(["cargo", "clippy", "--version"]) != 0:
        sys.exit("clippy is missing. Run: rustup component add clippy")

    command = [str(CARGO), "build", "--workspace", "--all-targets", "--keep-going", "--quiet", "--message-format=json"]
    build = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)

    # A library and its test program report the same warning.
    messages = map(json.loads, build.stdout.splitlines())
    findings = sorted({one["message"]["rendered"] for one in messages if one["reason"] == "compiler-message"})
    print(*findings, f"lints: {len(findings)} findings", sep="\n")
    sys.exit(bool(findings or build.returncode))


if __name__ == "__main__":
    main()
