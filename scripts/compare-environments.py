#!/usr/bin/env python3
"""Compares the environments that Causeway builds with those of the projects' own tools, run by hand.

    scripts/compare-environments.py FOLDER [OPTION OF RUN]...

Each subfolder of FOLDER is a checkout. Its packages, versions and entry points must be the same both ways. A file
`.causeway-compare` in a checkout may name its environment's file, followed by extras.

It uses the `causeway` on PATH and its current context, and needs uv, and Poetry or micromamba for such projects. No task
asks for chips. Both sides must reach the same indexes; set UV_TORCH_BACKEND=cpu to spare both PyTorch's CUDA builds.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

FILES = [
    "uv.lock",
    "poetry.lock",
    "environment.yml",
    "environment.yaml",
    "requirements.txt",
    "setup.py",
    "pyproject.toml",
]
MARKER = "installed: "
# Prints the Python version, and a line for each package and entry point. Installers bring themselves.
LIST = f"""
import glob, json, os, re, sys, sysconfig
site = sysconfig.get_path("purelib")
if sys.version_info >= (3, 8):
    import importlib.metadata
    packages = [
        (it.metadata["Name"], it.version, ["[%s] %s = %s" % (one.group, one.name, one.value) for one in it.entry_points])
        for it in importlib.metadata.distributions(path=[site])
    ]
else:
    import pkg_resources
    packages = [
        (it.key, it.version, [str(one) for group in it.get_entry_map().values() for one in group.values()])
        for it in pkg_resources.find_distributions(site)
    ]
lines = set()
for name, version, entry_points in packages:
    name = re.sub(r"[-_.]+", "-", name).lower()
    if name not in ("pip", "setuptools", "wheel", "packaging"):
        lines.add(name + "==" + version)
        lines.update(name + ": " + one for one in entry_points)
if sys.argv[1].endswith((".yml", ".yaml")):
    lines.update(os.path.basename(path)[:-5] for path in glob.glob(sys.prefix + "/conda-meta/*.json"))
print({MARKER!r} + json.dumps(["%d.%d" % sys.version_info[:2], sorted(lines)]))
"""


class Failure(Exception):
    pass


def run(command: list[str], folder: Path, variables: dict[str, str] | None = None) -> str:
    env = {**os.environ, **(variables or {})}
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failure(f"{command[0]} failed:\n{done.stderr[-2000:]}")
    return done.stdout


def listed(output: str) -> tuple[str, set[str]]:
    python, lines = json.loads(output.rpartition(MARKER)[2].splitlines()[0])
    return python, set(lines)


def by_causeway(checkout: Path, file: str, extras: list[str], options: list[str]) -> tuple[str, set[str]]:
    options = options + [f"--extra={extra}" for extra in extras]
    options += [f"--env={name}={value}" for name, value in os.environ.items() if name == "UV_TORCH_BACKEND"]
    return listed(run(["causeway", "run", "--environment", file, *options, "--", "python", "-c", LIST, file], checkout))


def by_hand(checkout: Path, file: str, extras: list[str], python: str) -> set[str]:
    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copytree(checkout, Path(scratch, checkout.name), symlinks=True)
        prefix = f"{scratch}/environment"
        project = (copy / "pyproject.toml").read_text() if file == "pyproject.toml" else ""

        if file.endswith((".yml", ".yaml")):
            command = ["micromamba", "create", "-y", "-p", prefix, "-f", file]
        elif file == "poetry.lock" or "[tool.poetry" in project:
            command = ["poetry", "install", *(f"--extras={extra}" for extra in extras)]
        elif file == "uv.lock" or "[project]" in project:
            command = ["uv", "sync", "--python", python, *(f"--extra={extra}" for extra in extras)]
        elif project or file == "setup.py":
            command = ["uv", "pip", "install", "-e", f".[{','.join(extras)}]" if extras else "."]
        else:
            command = ["uv", "pip", "install", "-r", file]

        if command[0] != "micromamba":
            run(["uv", "venv", "--python", python, prefix], copy)
        run(command, copy, {"VIRTUAL_ENV": prefix, "UV_PROJECT_ENVIRONMENT": prefix})
        return listed(run([f"{prefix}/bin/python", "-c", LIST, file], copy))[1]


def differences(checkout: Path, options: list[str]) -> list[str]:
    choice = checkout / ".causeway-compare"
    words = (
        choice.read_text().split() if choice.is_file() else [name for name in FILES if (checkout / name).is_file()][:1]
    )
    if not words:
        raise Failure("it has none of " + ", ".join(FILES))

    python, built = by_causeway(checkout, words[0], words[1:], options)
    home = by_hand(checkout, words[0], words[1:], python)
    lines = [f"only by hand: {line}" for line in sorted(home - built)]
    return lines + [f"only in Causeway: {line}" for line in sorted(built - home)]


def main() -> None:
    if len(sys.argv) < 2 or not Path(sys.argv[1]).is_dir():
        sys.exit(__doc__)

    checkouts = sorted(path for path in Path(sys.argv[1]).iterdir() if path.is_dir())
    equal = 0
    for checkout in checkouts:
        try:
            found = differences(checkout, sys.argv[2:])
        except (Failure, OSError) as error:
            found = [str(error)]

        print(f"{checkout.name}: {'differs' if found else 'equal'}", *found, sep="\n  ", flush=True)
        equal += not found

    print(f"{equal} of {len(checkouts)} are equal")
    sys.exit(0 if checkouts and equal == len(checkouts) else 1)


if __name__ == "__main__":
    main()
