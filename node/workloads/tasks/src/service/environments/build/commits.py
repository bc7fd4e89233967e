"""Holds Git dependencies to the commits that their branches and tags had at the submission."""

import json
import re

from common import SETTINGS, BuildError, distributions, read, say, warn

# A commit, or the name of a release.
FIXED = r"[0-9a-fA-F]{7,}$|v*\d+\.\d+(\.|$)"


def repository(url):
    """The same text for each way of writing an address."""
    return (
        re.sub(r"^\w+://|^(?:\w+://)?[^/]*@|(\.git)?/*$", "", re.sub(r"^\w+://[^/]*@", "", url))
        .replace(":", "/")
        .lower()
    )


def moved(project, is_locked):
    """Returns a requirement for each package that the installer has taken from another commit."""
    if is_locked:
        return []

    pins = {(repository(pin["url"]), pin["name"]): pin["commit"] for pin in project.layout.get("commits", [])}
    lists = [read(path) for path in project.sent if path.endswith((".txt", ".in", ".toml", ".yml", ".yaml"))]
    written = "\n".join(lists + SETTINGS["packages"]).lower()
    requirements = []

    for (package, _), info in sorted(distributions().items()):
        origin = json.loads(read(info + "/direct_url.json") or "{}")
        source = origin.get("vcs_info", {})
        if source.get("vcs") != "git":
            continue

        place = repository(origin["url"])
        name = source.get("requested_revision", "HEAD")
        commit = pins.get((place, name))

        if commit and commit != source["commit_id"]:
            say("%s of %s has moved since the submission; installing %s" % (name, package, commit))
            folder = "#subdirectory=" + origin["subdirectory"] if "subdirectory" in origin else ""
            requirements.append("%s @ git+%s@%s%s" % (package, origin["url"], commit, folder))
        elif commit or re.match(FIXED, name):
            continue
        elif re.search(r"^[^#\n]*%s(\.git)?\b" % re.escape(place), written, re.M):
            raise BuildError(
                "%s comes from the branch %s, whose commit the submission did not find; name a commit, or submit with "
                "the CLI or the SDK where `git ls-remote` can read that repository" % (package, name)
            )
        else:
            warn(
                "%s stays at commit %.12s of %s; to follow it, list it yourself" % (package, source["commit_id"], name)
            )
    return requirements
