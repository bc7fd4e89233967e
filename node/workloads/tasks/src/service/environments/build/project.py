"""The project's files in the build, and editable installs that point to each run's copy of them.

The build gets two sets of files. Those that decide the installation are in its folder, as they lie on the user's machine.
The task's code arrives in a folder of its own, and is moved between them. It is not part of the build's key, so none of
it is kept: `hook.py` finds it in each run. What the installation generates is kept, and the hook adds it to the code.
"""

import glob
import hashlib
import json
import os
import re
import shutil
import urllib.parse
import uuid

from common import (
    FILE,
    FOLDER,
    PREFIX,
    SETTINGS,
    TOP,
    BuildError,
    ancestors,
    copy_file,
    distributions,
    files_below,
    is_within,
    read,
    say,
    site_packages,
    succeeds,
    write,
)

HOOK = "_causeway_project"
KEPT = os.path.join(PREFIX, "project")
SKIPPED = [SETTINGS["folder"], SETTINGS["previous"], SETTINGS["code"], ".causeway", ".git", ".venv", "__pycache__"]
SETTINGS_VARIABLES = ["PIP_CONFIG_FILE", "UV_CONFIG_FILE", "CONDARC", "MAMBARC"]
VERSION_FROM_GIT = r"setuptools[-_]scm|hatch-vcs|versioneer|dynamic-versioning|\bpbr\b|source = .scm"


def is_project(folder):
    return any(os.path.isfile(os.path.join(folder, name)) for name in ["pyproject.toml", "setup.py"])


def uv_settings_in(folder):
    project = read(folder + "/pyproject.toml")
    return read(folder + "/uv.toml") or "".join(re.findall(r"^\[+tool\.uv\b.*\n?(?:(?!\[).*\n?)*", project, re.M))


def digest_of(path):
    digest = hashlib.sha256()
    with open(path, "rb") as file:
        for block in iter(lambda: file.read(1 << 20), b""):
            digest.update(block)
    return digest.hexdigest()


class Project:
    def __init__(self):
        # Clients of release 0.4.0 and the portal send no layout.
        self.layout = json.loads(read(SETTINGS["layout"]) or "{}")
        self.has_workdir = bool(self.layout.get("workdir"))
        self.workdir = os.path.normpath(os.path.join(TOP, self.layout.get("workdir") or "."))
        self.is_installed = True

        self.sent = set(files_below(TOP, SKIPPED))
        self.code = self.place_code() if self.needs_code() else set()
        self.digests = {path: digest_of(path) for path in self.code | self.sent if os.path.isfile(path)}
        self.describe_version()

    def needs_code(self):
        """Settings among the code, which are not part of the key, must not affect a plain list of packages."""
        lists = [read(path) for path in self.sent if path == FILE or path.endswith((".txt", ".in"))]
        names_path = any(re.search(r"^[-\s]*(e |editable|\.)", text, re.M) for text in lists)
        return "code" in self.layout or SETTINGS["kind"] == "project" or names_path

    def place_code(self):
        """Returns the paths of the code's files."""
        source = os.path.join(TOP, SETTINGS["code"])
        paths = set()

        for path in list(files_below(source, SKIPPED)):
            target = os.path.join(self.workdir, os.path.relpath(path, source))
            # An input of the environment takes precedence, also if it is a file where the code has a folder.
            if self.sent.isdisjoint(ancestors(target)):
                paths.add(target)
                if not os.path.lexists(target):
                    os.makedirs(os.path.dirname(target), exist_ok=True)
                    shutil.move(path, target)
        return paths

    def describe_version(self):
        """The history is not sent, so tools that derive a version from it get a repository with only the latest tag."""
        folder = self.current_folder() if SETTINGS["kind"] != "project" else FOLDER
        text = read(folder + "/pyproject.toml") + read(folder + "/setup.py")
        if not re.search(VERSION_FROM_GIT, text):
            return

        tag = self.layout.get("tag") or "0.0.0"
        say("the build has no Git history, so the project gets the version " + tag)
        git = ["git", "-C", folder, "-c", "user.name=build", "-c", "user.email=build@localhost"]
        steps = [["init", "-q"], ["commit", "-q", "--allow-empty", "-m", "build"], ["tag", "--", tag]]
        if not (shutil.which("git") and all(succeeds(*git, *step) for step in steps)):
            os.environ.setdefault("SETUPTOOLS_SCM_PRETEND_VERSION", re.sub(r"^\D*", "", tag) or "0.0.0")

    def current_folder(self):
        """Where a user would run pip: in the document's folder, or in the project that holds the file."""
        current = os.path.normpath(os.path.join(TOP, self.layout.get("current", ".")))
        if "code" in self.layout or SETTINGS["kind"] == "project" or self.code:
            return next(filter(is_project, [current, FOLDER] + ancestors(FOLDER)), current)

        # uv reads the settings of that folder or above it, so those next to the file count only if it runs there.
        return next(filter(uv_settings_in, [current] + ancestors(FILE)), current)

    def uv_settings(self):
        """The text of the settings that uv reads in its folder, or that a variable names."""
        if "UV_CONFIG_FILE" in os.environ:
            return read(os.environ["UV_CONFIG_FILE"])

        folder = FOLDER if SETTINGS["kind"] == "project" else self.current_folder()
        return next(filter(None, map(uv_settings_in, [folder] + ancestors(folder))), "")

    def locate_paths(self):
        """Points the installers' variables to the files that the client has sent for them."""
        places = {word: os.path.join(TOP, path) for word, path in self.layout.get("paths", {}).items()}
        places.update({os.path.join(TOP, word): path for word, path in places.items()})

        for name in SETTINGS["own_variables"]:
            if re.match("PIP_|UV_|POETRY_|CONDA|MAMBA|NETRC", name) and name in os.environ:
                os.environ[name] = re.sub(
                    "[^ ,]+", lambda word: places.get(word.group(), word.group()), os.environ[name]
                )

            # The installers would go on without it, and use the public index.
            if name in SETTINGS_VARIABLES and not os.path.exists(os.environ.get(name) or TOP):
                raise BuildError(
                    "%s names a file that the build lacks; give its path from the document's folder" % name
                )

    def relocate(self):
        """Replaces the paths of this run in editable installs with calls of the hook."""
        site = site_packages()
        roots = editable_roots(site)
        # Without its code, the project is at least found where runs usually have it.
        is_guessed = not self.has_workdir and (TOP in roots or not self.is_installed or SETTINGS["kind"] == "project")
        if not roots and not is_guessed:
            return

        for path in glob.glob(site + "/*.pth"):
            rewrite(path, r"(?m)^(%s(?:/.*?)?)\r?$" % re.escape(TOP), "import {0}; {0}.add_path({1!r})")
        for path in glob.glob(site + "/*.py"):
            rewrite(path, r"""["'](%s(?:/[^"'\n]*)?)["']""" % re.escape(TOP), "__import__({0!r}).locate({1!r})")

        facts = {
            "build": uuid.uuid4().hex,
            "folder": SETTINGS["folder"],
            "workdir": os.path.relpath(self.workdir, TOP),
            "generated": self.keep_files(site, roots),
        }
        hook = SETTINGS["project_hook"]
        write(os.path.join(site, HOOK + ".py"), hook.replace("FACTS = {}", "FACTS = %r" % facts))

        guessed = "; {0}.add_path('src'); {0}.add_path('.')" if is_guessed else ""
        write(site + "/causeway-project.pth", ("import {0}; {0}.add_generated()" + guessed + "\n").format(HOOK))

    def keep_files(self, site, roots):
        """Keeps the files of editable projects that runs do not bring.

        Returns those that belong among a run's code, each with the digest of the file that it replaces, if any.
        """
        folders = {folder for path in self.code for folder in ancestors(path)}
        generated = {}
        # Only `setup.py develop` reads the metadata among the code. Each run would report it as new files.
        needs_egg_info = bool(glob.glob(site + "/*.egg-link"))

        for path in sorted(files_below(TOP, SKIPPED)):
            root = max((root for root in roots if is_within(path, root)), key=len, default=None)
            if not root or not os.path.isfile(path) or path.endswith((".o", ".lock")):
                continue
            if os.path.dirname(path).endswith(".egg-info") and not needs_egg_info:
                continue

            original = self.digests.get(path)
            is_generated = original != digest_of(path)
            if is_generated or path not in self.code:
                copy_file(path, os.path.join(KEPT, os.path.relpath(path, TOP)))
            if is_generated and root in folders and is_within(path, self.workdir):
                generated[os.path.relpath(path, TOP)] = original
        return generated


def editable_roots(site):
    """The folders of the projects that are installed in editable form."""
    roots = {read(path).split("\n")[0] for path in glob.glob(site + "/*.egg-link")}
    for info in distributions().values():
        origin = json.loads(read(info + "/direct_url.json") or "{}")
        if origin.get("dir_info", {}).get("editable"):
            roots.add(os.path.normpath(urllib.parse.unquote(urllib.parse.urlsplit(origin["url"]).path)))

    for root in roots:
        if not is_within(root, TOP):
            raise BuildError("%s is installed with -e, but runs do not get that folder; leave out -e" % root)
    return roots


def rewrite(path, pattern, template):
    text = read(path)
    changed = re.sub(pattern, lambda found: template.format(HOOK, os.path.relpath(found.group(1), TOP)), text)
    if changed != text:
        write(path, changed)
