"""The build's settings and paths, and helpers for files and commands."""

import glob
import json
import os
import re
import shutil
import subprocess
import sys
import textwrap

SETTINGS = json.loads(os.environ.pop("ENVIRONMENT_BUILD_SETTINGS"))
SCRATCH, OWN_PYTHON, CONDA = sys.argv[1:4]
ORIGINAL_VARIABLES = dict(os.environ)

TOP = os.getcwd()
PREFIX = os.path.join(TOP, SETTINGS["folder"])
BIN = os.path.join(PREFIX, "bin")
PYTHON = os.path.join(BIN, "python3")
FILE = os.path.abspath(SETTINGS["file"] or "none")
FOLDER = os.path.dirname(FILE)

WARNINGS = []
WARNING_CHARACTERS_MAX = 300


class BuildError(Exception):
    pass


def say(text):
    print("environment: " + text)


def warn(text):
    """Unlike the log, the warning also reaches those who use the environment later."""
    say("warning: " + text)
    WARNINGS.append(textwrap.shorten(text, WARNING_CHARACTERS_MAX))


def succeeds(*command):
    return subprocess.call(command) == 0


def run(failure, *command):
    if not succeeds(*command):
        raise BuildError(failure)


def evaluate(python, expression):
    program = "import json, site, sys, sysconfig; print(json.dumps(%s))" % expression
    return json.loads(subprocess.check_output([python, "-c", program]).decode().splitlines()[-1])


def read(path):
    if not os.path.isfile(path):
        return ""
    with open(path, "rb") as file:
        data = file.read()
    # PowerShell writes UTF-16.
    return data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace")


def write(path, data, mode=0o644):
    # The file may be a hard link into a cache.
    if os.path.lexists(path):
        os.remove(path)
    with open(path, "wb") as file:
        file.write(data if isinstance(data, bytes) else data.encode())
    os.chmod(path, mode)


def site_packages():
    return evaluate(PYTHON, "sysconfig.get_path('purelib')")


def shell():
    return shutil.which("bash") or "/bin/sh"


def is_within(path, folder):
    return path == folder or path.startswith(folder + "/")


def ancestors(path):
    """The folders above `path`, up to the build's."""
    found = []
    while path != TOP and is_within(path, TOP):
        path = os.path.dirname(path)
        found.append(path)
    return found


def copy_file(source, target):
    """Copies a file or a link. The copy is writable, also if the source is a read-only input."""
    os.makedirs(os.path.dirname(target), exist_ok=True)
    if os.path.lexists(target):
        os.remove(target)

    if os.path.islink(source):
        os.symlink(os.readlink(source), target)
    else:
        shutil.copyfile(source, target)
        os.chmod(target, os.stat(source).st_mode & 0o777 | 0o200)


def files_below(top, skipped=()):
    """Yields files and links, apart from those below the names in `skipped`."""
    for folder, folders, files in os.walk(top):
        folders[:] = [name for name in folders if name not in skipped]
        links = [name for name in folders if os.path.islink(os.path.join(folder, name))]
        for name in files + links:
            yield os.path.join(folder, name)


def distributions(prefix=PREFIX):
    """Maps `(name, version)` to the .dist-info folder of each installed package."""
    found = {}
    for info in glob.glob(glob.escape(prefix) + "/lib/python3*/site-packages/*.dist-info"):
        name, _, version = os.path.basename(info)[: -len(".dist-info")].rpartition("-")
        found[normalised(name), version] = os.path.realpath(info)
    return found


def normalised(name):
    return re.sub(r"[-_.]+", "-", name).lower()


# The lock that `conda list --explicit` writes has the name of a list for pip.
IS_EXPLICIT = bool(re.search(r"^@EXPLICIT\s*$", read(FILE), re.M))
if IS_EXPLICIT:
    SETTINGS["kind"] = "conda"
