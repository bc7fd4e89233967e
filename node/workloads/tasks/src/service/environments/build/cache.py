"""Passes the caches of uv and conda from each of a project's builds to the next. They decide what may be reused.

A cache travels in the environment, as an archive. Most of its files are installed there, so the archive only names
their places.
"""

import filecmp
import os
import shutil
import tarfile

from common import PREFIX, SCRATCH, SETTINGS, TOP, copy_file, files_below, is_within, read, say

ARCHIVE = "causeway-cache.tar"
PREVIOUS = os.path.realpath(os.path.join(TOP, SETTINGS["previous"]))
UV = os.path.join(SCRATCH, "uv")
CONDA = os.path.join(SCRATCH, "packages")


def restore():
    if not os.path.isfile(os.path.join(PREVIOUS, ARCHIVE)):
        return

    try:
        with tarfile.open(os.path.join(PREVIOUS, ARCHIVE)) as archive:
            for member in archive:
                restore_file(archive, member)
        say("the installer has its cache of the project's previous build")
    except (OSError, tarfile.TarError) as error:
        say("the previous build's cache is not used: %s" % error)
        for folder in (UV, CONDA):
            shutil.rmtree(folder, ignore_errors=True)


def restore_file(archive, member):
    target = os.path.join(SCRATCH, member.name)
    if not any(is_within(os.path.realpath(target), folder) for folder in (UV, CONDA)):
        raise OSError("%s is outside the cache" % member.name)
    os.makedirs(os.path.dirname(target), exist_ok=True)

    if member.issym():
        os.symlink(member.linkname, target)
        return

    if member.islnk():
        copy_file(os.path.join(PREVIOUS, member.linkname), target)
    else:
        with open(target, "wb") as file:
            shutil.copyfileobj(archive.extractfile(member), file)
    os.chmod(target, member.mode)


def uv_entries(installed):
    """Yields the paths of each installed wheel of an index. Local wheels and what uv has compiled are left out."""
    for link in files_below(UV):
        name = os.path.relpath(link, UV).split("/")
        if not (name[0].startswith("wheels-") and os.path.islink(link) and os.path.isfile(link + ".http")):
            continue

        folder = os.path.realpath(link)
        infos = [info for info in os.listdir(folder) if info.endswith(".dist-info")]
        # The record of the download has its address, which may hold a login or a signature.
        if installed.issuperset(infos) and not has_login(read(link + ".http")):
            yield [link, link + ".http"] + list(files_below(folder))


def has_login(text):
    addresses = [rest.split(".whl")[0] for rest in text.split("://")[1:]]
    return ".whl?" in text or any("@" in address.split("/")[0] for address in addresses)


def conda_entries():
    """Yields the paths of each installed package."""
    for folder, folders, _ in os.walk(CONDA):
        if os.path.isfile(folder + "/info/paths.json"):
            folders.clear()
            if os.path.isfile("%s/conda-meta/%s.json" % (PREFIX, os.path.basename(folder))):
                yield list(files_below(folder))


def save():
    """Call it once the environment's files are final."""
    places = {}
    infos = set()
    for path in sorted(files_below(PREFIX)):
        if not os.path.islink(path):
            places.setdefault((os.path.basename(path), os.path.getsize(path)), []).append(path)
            infos.add(os.path.basename(os.path.dirname(path)))

    # A Python from conda-forge is mostly files that its installation changes, so its cache would save little.
    entries = conda_entries() if SETTINGS["kind"] == "conda" else uv_entries(infos)
    paths = sorted({path for entry in entries for path in entry})
    if paths:
        with tarfile.open(os.path.join(PREFIX, ARCHIVE), "w") as archive:
            for path in paths:
                add_file(archive, path, places)


def add_file(archive, path, places):
    member = tarfile.TarInfo(os.path.relpath(path, SCRATCH))
    if os.path.islink(path):
        target = os.readlink(path)
        member.type = tarfile.SYMTYPE
        member.linkname = os.path.relpath(target, os.path.dirname(path)) if is_within(target, SCRATCH) else target
        archive.addfile(member)
        return

    status = os.stat(path)
    member.mode = status.st_mode & 0o777
    candidates = places.get((os.path.basename(path), status.st_size), [])
    same = next((other for other in candidates if filecmp.cmp(path, other, shallow=False)), None)

    if same:
        member.type = tarfile.LNKTYPE
        member.linkname = os.path.relpath(same, PREFIX)
        archive.addfile(member)
    else:
        member.size = status.st_size
        with open(path, "rb") as file:
            archive.addfile(member, file)
