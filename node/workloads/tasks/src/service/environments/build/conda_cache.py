"""Fills conda's package cache from the previous environment, so that conda downloads only the packages that are new.

An environment already holds nearly every file of its packages. So it keeps, for each package, a list of where they are,
and copies of the few that the build has changed. Bytecode is left out, because each build compiles it again.
"""

import filecmp
import glob
import json
import os
import re
import shutil
from pathlib import Path

from common import PREFIX, copy_file, files_below, read, say, write

CACHE = os.environ["CONDA_PKGS_DIRS"]
KEPT = "conda-packages"
LIST = "causeway-files.json"


def with_placeholder(path, prefix, entry):
    """The contents that an installed file had before conda put the environment's path into it."""
    data = Path(path).read_bytes()
    prefix = prefix.encode()
    placeholder = entry["prefix_placeholder"].encode()
    if entry.get("file_mode") != "binary":
        return data.replace(prefix, placeholder)

    # In a binary file, zeros pad each string to its original length.
    def restored(found):
        size = len(found.group())
        return found.group().replace(prefix, placeholder)[:size]

    return re.sub(re.escape(prefix) + rb"[^\0]*\0*", restored, data)


def is_recoverable(original, installed, entry):
    if os.path.islink(original) or os.path.islink(installed) or not os.path.isfile(installed):
        return False
    if "prefix_placeholder" in entry:
        return with_placeholder(installed, PREFIX, entry) == Path(original).read_bytes()
    return filecmp.cmp(original, installed, shallow=False)


def save_package(package, site):
    kept = os.path.join(PREFIX, KEPT, os.path.relpath(package, CACHE))
    for path in filter(os.path.isfile, glob.glob(glob.escape(package) + "/info/*")):
        copy_file(path, os.path.join(kept, "info", os.path.basename(path)))

    paths = json.loads(read(package + "/info/paths.json"))
    paths["paths"] = [entry for entry in paths["paths"] if "/__pycache__/" not in entry["_path"]]
    write(kept + "/info/paths.json", json.dumps(paths))

    found = {"prefix": PREFIX, "files": {}, "links": {}}
    for entry in paths["paths"]:
        name = entry["_path"]
        original = os.path.join(package, name)
        # The files of a `noarch` package move.
        installed = re.sub(r"^site-packages(?=/)", site, name)

        if os.path.islink(original):
            found["links"][name] = os.readlink(original)
        elif is_recoverable(original, os.path.join(PREFIX, installed), entry):
            found["files"][name] = installed
        elif os.path.isfile(original):
            copy_file(original, os.path.join(kept, name))
    write(os.path.join(kept, LIST), json.dumps(found))


def save():
    """Call it once the environment's files are final."""
    sites = sorted(map(os.path.realpath, glob.glob(PREFIX + "/lib/python3*/site-packages")))
    site = os.path.relpath(sites[0], os.path.realpath(PREFIX)) if sites else ""

    for folder, folders, _ in os.walk(CACHE):
        if os.path.isfile(folder + "/info/paths.json"):
            folders.clear()
            if os.path.isfile("%s/conda-meta/%s.json" % (PREFIX, os.path.basename(folder))):
                save_package(folder, site)


def restore_package(previous, kept, package):
    found = json.loads(read(os.path.join(kept, LIST)))
    for path in files_below(kept):
        copy_file(path, os.path.join(package, os.path.relpath(path, kept)))

    for entry in json.loads(read(kept + "/info/paths.json"))["paths"]:
        name = entry["_path"]
        target = os.path.join(package, name)

        if name in found["links"]:
            os.makedirs(os.path.dirname(target), exist_ok=True)
            os.symlink(found["links"][name], target)
        elif name in found["files"]:
            copy_file(os.path.join(previous, found["files"][name]), target)
            if "prefix_placeholder" in entry:
                Path(target).write_bytes(with_placeholder(target, found["prefix"], entry))


def restore(previous):
    top = os.path.join(previous, KEPT)
    count = 0

    for kept in [os.path.dirname(path) for path in files_below(top) if os.path.basename(path) == LIST]:
        package = os.path.join(CACHE, os.path.relpath(kept, top))
        if os.path.exists(package):
            continue
        try:
            restore_package(previous, kept, package)
            count += 1
        except OSError:
            shutil.rmtree(package, ignore_errors=True)

    if count:
        say("offering conda the %d packages of the previous environment" % count)
