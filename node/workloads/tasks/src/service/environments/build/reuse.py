"""Copies the interpreter and unchanged packages from the project's previous environment, in place of downloading them.

The installer resolves as if there were no previous environment, so the result does not depend on it.
"""

import csv
import hashlib
import json
import os
import re
import subprocess

import conda_cache
from common import PREFIX, SETTINGS, TOP, copy_file, distributions, files_below, is_within, normalised, read, say, write

PREVIOUS = os.path.realpath(os.path.join(TOP, SETTINGS["previous"]))
RECORD_FILE = "causeway-reuse.json"
# Lines that decide where a package comes from, or how it is built.
SOURCE_LINE = r"://|index|find-links|no-binary|config-settings|^\s*-[if]\b"
# How uv and Poetry list a package that they would install.
PLANNED = r"^ +(?:\+|- Installing) ([\w.-]+)(?:==| \()([^\s)]+)\)?$"

previous = json.loads(read(os.path.join(PREVIOUS, RECORD_FILE)) or "{}")
record = {}


def prepare(project):
    """A name and a version mean the same package only as long as the indexes are the same."""
    lines = [os.environ.get("PIP_INDEX_URL", "")]
    for path in sorted(project.sent):
        if path.endswith((".txt", ".in", ".toml")):
            lines += [line for line in read(path).splitlines() if re.search(SOURCE_LINE, line)]
    record["sources"] = hashlib.sha256(json.dumps(lines).encode()).hexdigest()

    if SETTINGS["kind"] == "conda":
        conda_cache.restore(PREVIOUS)


def copy_all(paths):
    """Copies files of the previous environment, unless one is missing. Returns whether it did."""
    sources = [os.path.normpath(os.path.join(PREVIOUS, path)) for path in paths]
    if not sources or not all(is_within(source, PREVIOUS) and os.path.lexists(source) for source in sources):
        return False

    for source in sources:
        copy_file(source, os.path.join(PREFIX, os.path.relpath(source, PREVIOUS)))
    return True


def copy_python(version):
    is_copied = previous.get("python") == version and copy_all(previous["python_files"])
    if is_copied:
        say("took Python %s from the previous environment" % version)
    return is_copied


def note_python(version):
    """Call it while the environment holds only its interpreter."""
    # Links that leave the environment are replaced or removed later.
    paths = [path for path in files_below(PREFIX, ["__pycache__"]) if is_within(os.path.realpath(path), PREFIX)]
    paths = [os.path.relpath(path, PREFIX) for path in paths if os.path.exists(path)]
    record.update(python=version, python_files=sorted(paths))


def copy_packages(command, folder):
    """Copies the packages that a command of uv or Poetry would install, so that it finds them installed."""
    if previous.get("sources") != record["sources"] or previous.get("abi") != abi():
        return

    # If this fails, the installation itself shows why.
    dry_run = command + ["--dry-run"]
    plan = subprocess.run(dry_run, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    available = distributions(PREVIOUS)
    installed = {name for name, _ in distributions()}
    count = 0

    for name, version in re.findall(PLANNED, plan.stdout.decode(errors="replace"), re.M):
        info = available.get((normalised(name), version))
        if not info or normalised(name) in installed or os.path.exists(info + "/direct_url.json"):
            continue
        # A compiled package may depend on the versions of others.
        if "-linux_" in read(info + "/WHEEL"):
            continue

        rows = csv.reader(read(info + "/RECORD").splitlines())
        site = os.path.relpath(os.path.dirname(info), PREVIOUS)
        count += copy_all([os.path.join(site, row[0]) for row in rows if row and not row[0].endswith(".pyc")])

    if count:
        say("took %d packages from the previous environment" % count)


def abi():
    return [name for name in sorted(os.listdir(PREFIX + "/lib")) if name.startswith("python3")]


def save():
    # `setup` may have changed any file.
    if not SETTINGS["setup"] and os.path.isdir(PREFIX + "/lib"):
        write(os.path.join(PREFIX, RECORD_FILE), json.dumps(dict(record, abi=abi())))
        if SETTINGS["kind"] == "conda":
            conda_cache.save()
