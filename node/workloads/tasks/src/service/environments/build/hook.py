"""Connects an environment's editable installs with the code of the run. Python imports it at each start.

Paths are relative to the build's folder, in which the run's code lay at FACTS["workdir"].
"""

import os
import sys

# The build fills this in.
FACTS = {}
STAMP = ".causeway-generated"
# Larger files are linked, so that they do not use up the run's storage.
COPY_BYTES_MAX = 1 << 20

PREFIX = os.environ.get("CAUSEWAY_ENVIRONMENT", "")
if os.path.realpath(PREFIX or "/") != os.path.realpath(sys.prefix):
    PREFIX = sys.prefix

CODE = os.path.dirname(PREFIX)
# A workspace's code is edited in its home.
if "CAUSEWAY_WORKSPACE" in os.environ and os.path.exists(os.path.expanduser("~/.causeway-workdir")):
    CODE = os.path.expanduser("~")


def places(path):
    """Where `path` may be now: among the run's code, or else in the environment."""
    first, _, rest = path.partition("/")
    if first == FACTS["folder"]:
        return [os.path.join(PREFIX, rest)]

    inner = os.path.relpath("/top/" + path, "/top/" + FACTS["workdir"])
    found = [] if inner.split("/")[0] == ".." else [os.path.join(CODE, inner)]
    return [os.path.normpath(place) for place in found + [os.path.join(PREFIX, "project", path)]]


def locate(path):
    found = places(path)
    return next((place for place in found if os.path.exists(place) or os.path.exists(place + ".py")), found[0])


def add_path(path):
    sys.path.extend([place for place in places(path) if os.path.exists(place) and place not in sys.path])


def add_generated():
    """Adds what the installation generated, such as compiled modules, to the run's code. Ranks may do so concurrently."""
    stamp = os.path.join(CODE, STAMP)
    try:
        if FACTS["generated"] and not (os.path.islink(stamp) and os.readlink(stamp) == FACTS["build"]):
            for path, original in FACTS["generated"].items():
                add_file(*places(path), original)
            replace(stamp, lambda new: os.symlink(FACTS["build"], new))
    except OSError as error:
        sys.stderr.write("warning: cannot add the files that the project's installation generated: %s\n" % error)


def add_file(target, source, original):
    import hashlib
    import shutil

    # The installation changed a file of the code, which the user may have edited since.
    if original and os.path.exists(target):
        with open(target, "rb") as file:
            if hashlib.sha256(file.read()).hexdigest() != original:
                return

    os.makedirs(os.path.dirname(target), exist_ok=True)
    if os.path.getsize(source) > COPY_BYTES_MAX:
        replace(target, lambda new: os.symlink(os.path.relpath(source, os.path.dirname(target)), new))
    else:
        replace(target, lambda new: os.chmod(shutil.copyfile(source, new), os.stat(source).st_mode | 0o200))


def replace(path, create):
    new = "%s.%s" % (path, os.urandom(8).hex())
    create(new)
    os.replace(new, path)
