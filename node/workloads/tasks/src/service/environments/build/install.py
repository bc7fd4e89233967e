"""Runs the project's own installer: `uv sync`, `poetry install`, or `pip install` through uv."""

import os
import re
import shutil
import subprocess
import sys

import commits
import indexes
from common import (
    BIN,
    FILE,
    FOLDER,
    PREFIX,
    PYTHON,
    SCRATCH,
    SETTINGS,
    TOP,
    BuildError,
    is_within,
    read,
    run,
    say,
    warn,
)
from interpreter import find_uv
from pyproject import find_table, has_table

LOCKS = ["uv.lock", "poetry.lock", "pdm.lock", "Pipfile.lock", "pixi.lock", "conda-lock.yml", "pylock.toml"]
# The tables of pyproject.toml with which only one tool finds packages.
TABLES = {
    "pixi": r"tool\.pixi\.(?:.*\.)?(?:(?:pypi-)?dependencies|pypi-options)",
    "pdm": r"tool\.pdm\.(?:source|resolution\.overrides)",
    "rye": r"tool\.rye\.sources",
    "poetry": r"tool\.poetry\.(?:dependencies|source)",
    "uv": r"tool\.uv\.(?:sources|index)",
}
EXPORTS = {
    "pixi": "pixi workspace export conda-environment --from-lockfile environment.yml",
    "pdm": "pdm export -o requirements.txt",
}
# How pip and uv report a local path that is absent.
MISSING_FILE = r"No such file|not found at|File not found|does not exist|not appear to be a Python|is not installable"
# How uv reports a line that only pip understands, such as `-e git+https://…`.
ONLY_FOR_PIP = r"Unsupported editable|Editable must refer|Couldn't parse requirement|Unexpected '"


class InstallError(BuildError):
    def __init__(self, output):
        advice = "; if a local file is missing, add it to `environment.inputs`"
        super().__init__("the packages could not be installed" + (advice if re.search(MISSING_FILE, output) else ""))
        self.output = output


def choose_tool():
    """Returns `conda`, `uv`, `poetry` or `pip`, and names the locks which that tool does not read."""
    name = os.path.basename(FILE)
    present = [lock for lock in LOCKS if SETTINGS["file"] and os.path.isfile(os.path.join(FOLDER, lock))]

    if SETTINGS["kind"] != "project" or name == "setup.py":
        tool = "conda" if SETTINGS["kind"] == "conda" else "pip"
    elif not os.path.exists(FOLDER + "/pyproject.toml"):
        raise BuildError("%s needs its pyproject.toml; add that to `environment.inputs`" % name)
    elif name in LOCKS:
        tool = name[: -len(".lock")]
    elif "uv.lock" in present:
        tool = "uv"
    elif "poetry.lock" in present or (has_table("tool.poetry") and not has_table("tool.uv")):
        tool = "poetry"
    else:
        tool = "uv" if has_table("project") or has_table("tool.uv.workspace") else "pip"

    # With its own lock, the tool installs what it does at home.
    if SETTINGS["kind"] == "project" and tool + ".lock" not in present:
        refuse_other_tools(tool, present)

    for lock in present:
        if lock not in (name, tool + ".lock"):
            warn("%s is not used, because %s installs %s" % (lock, tool, name))
    return tool


def refuse_other_tools(tool, locks):
    for owner, pattern in TABLES.items():
        table = find_table(pattern)
        found = "[%s]" % table if table else None
        if not found and owner in EXPORTS and owner + ".lock" in locks:
            found = owner + ".lock"

        # `uv pip` reads uv's tables too.
        if found and owner != tool and (owner, tool) != ("uv", "pip"):
            remedy = "run `%s`, and name that file" % EXPORTS[owner] if owner in EXPORTS else "name the project's lock"
            raise BuildError("only %s reads %s, but %s would install the project; %s" % (owner, found, tool, remedy))


def call(command, folder):
    """Runs an installer, and shows its output."""
    lines = []
    with subprocess.Popen(command, cwd=folder, stderr=subprocess.PIPE) as installer:
        for line in installer.stderr:
            sys.stderr.buffer.write(line)
            sys.stderr.flush()
            lines.append(line.decode(errors="replace"))

    if installer.returncode != 0:
        raise InstallError("".join(lines))


def call_uv(command, folder):
    if os.environ.get("PIP_NO_INDEX", "0").lower() in ("1", "true", "yes"):
        command = command + ["--no-index"]
    # The cache then holds nothing that the index has replaced.
    call(command + ["--refresh"], folder)


def pip_install(uv, arguments, folder, project):
    cause = "cannot read these requirements" if uv else "is not available"
    if uv and indexes.only_for_pip():
        cause = "does not read the setting " + ", ".join(indexes.only_for_pip())
    elif uv:
        try:
            call_uv([uv, "pip", "install", "--python", PYTHON] + arguments, folder)
            return
        except InstallError as error:
            if not re.search(ONLY_FOR_PIP, error.output):
                raise

    if indexes.names_uv_index(project):
        raise BuildError("uv %s, and pip would not use the index in uv.toml, [tool.uv] or UV_INDEX" % cause)

    say("uv %s, so pip installs the packages" % cause)
    call([PYTHON, "-m", "pip", "install", "--no-cache-dir", "--src", PREFIX + "/src"] + arguments, folder)


def options(flag, values):
    return [flag + "=" + value for value in values]


def editable_project():
    return ["-e", ".[%s]" % ",".join(SETTINGS["extras"]) if SETTINGS["extras"] else "."]


def find_uv_lock():
    """The lock of the project, or of the workspace that it is a member of."""
    folder = FOLDER
    while is_within(folder, TOP):
        lock = folder + "/uv.lock"
        if os.path.isfile(lock) and (folder == FOLDER or '"%s"' % os.path.relpath(FOLDER, folder) in read(lock)):
            return lock
        folder = os.path.dirname(folder)
    return None


def locked_versions(lock):
    return set(re.findall(r'^\[\[package\]\]\r?\nname = "(.*)"\r?\nversion = "(.*)"', read(lock), re.M))


def uv_sync(uv, project, with_project):
    selection = options("--extra", SETTINGS["extras"]) + options("--group", SETTINGS["groups"])
    lock = find_uv_lock()

    # `uv sync` would choose the newest versions, and so replace the image's builds for its chips.
    if not lock and SETTINGS["has_image"] and os.path.exists(PREFIX + "/pyvenv.cfg"):
        text = read(FOLDER + "/pyproject.toml")
        is_package = has_table("build-system") and not re.search(r"^package\s*=\s*false", text, re.M)
        has_dev = re.search(r"^\[dependency-groups\]\s*\n(?:(?!\[).*\n)*?dev\s*=", text, re.M)
        selection += ["--group=dev"] if has_dev and "UV_NO_DEV" not in os.environ else []
        selection += ["-e", "."] if is_package and with_project else []
        pip_install(uv, ["-r", "pyproject.toml"] + selection, FOLDER, project)
        return

    before = locked_versions(lock) if lock else set()
    if lock:
        indexes.mirror_lock(lock)

    # With `--inexact` the packages of the base stay, and so does pip.
    # Given the path of a copied interpreter, uv would replace the environment.
    command = [uv, "sync", "--inexact", "--python", PREFIX] + selection
    call_uv(command + ([] if with_project else ["--no-install-project"]), FOLDER)

    after = locked_versions(lock) if lock else set()
    if after != before:
        changes = ["-%s==%s" % package for package in sorted(before - after)]
        changes += ["+%s==%s" % package for package in sorted(after - before)]
        warn(
            "uv.lock is out of date, or the index lacks its versions; run `uv lock`. "
            "For this build uv changed it: " + " ".join(changes)
        )


def poetry_install(uv, _project, with_project):
    """Poetry gets an environment of its own, and installs into the active one."""
    tools = os.path.join(SCRATCH, "poetry")
    packages = ["poetry"]
    if indexes.MIRROR:
        packages.append("poetry-plugin-pypi-mirror")
        os.environ.setdefault("POETRY_PYPI_MIRROR_URL", indexes.MIRROR)

    if not os.path.exists(tools):
        failure = "this project needs %s, which could not be installed" % " and ".join(packages)
        run(failure, uv, "--directory", SCRATCH, "venv", "-q", "--python", PYTHON, tools)
        run(failure, uv, "--directory", SCRATCH, "pip", "install", "-q", "--python", tools + "/bin/python", *packages)

    os.environ.update(VIRTUAL_ENV=PREFIX, POETRY_VIRTUALENVS_CREATE="false", POETRY_KEYRING_ENABLED="false")

    selection = options("--extras", SETTINGS["extras"]) + options("--with", SETTINGS["groups"])
    selection += [] if with_project else ["--no-root"]
    command = [tools + "/bin/poetry", "install", "--no-interaction", "--no-ansi"] + selection
    call(command, FOLDER)


def install_project(installer, uv, project):
    if not uv:
        raise BuildError("%s needs uv, which is not installed and not in the package index" % os.path.basename(FILE))

    try:
        installer(uv, project, True)
    except InstallError:
        if project.has_workdir:
            raise
        warn(
            "the project's code may not have been sent, so only its dependencies are installed; "
            "to install it too, make its folder the `workdir`"
        )
        installer(uv, project, False)
        project.is_installed = False


def install_packages(tool, project):
    """Returns the variables that the installed packages need."""
    packages = SETTINGS["packages"]
    needs_uv = packages or (SETTINGS["file"] and tool != "conda")
    uv = find_uv(PYTHON) if needs_uv else None
    folder = project.current_folder()
    is_locked = (tool == "uv" and find_uv_lock()) or (tool == "poetry" and os.path.isfile(FOLDER + "/poetry.lock"))

    if tool == "uv":
        os.environ["UV_PROJECT_ENVIRONMENT"] = PREFIX
        install_project(uv_sync, uv, project)
    elif tool == "poetry":
        install_project(poetry_install, uv, project)
    elif SETTINGS["kind"] == "project":
        packages = editable_project() + options("--group", SETTINGS["groups"]) + packages
        folder = FOLDER
    elif SETTINGS["kind"] == "requirements":
        indexes.yield_to_requirements(map(read, [FILE] + [path for path in project.sent if path.endswith(".txt")]))
        packages = ["-r", FILE] + packages

    if packages:
        pip_install(uv, packages, folder, project)

    moved = commits.moved(project, is_locked)
    if moved:
        pip_install(uv, moved, folder, project)

    # `uv run` then uses the environment as it is.
    if SETTINGS["kind"] != "project" or not uv:
        return {}
    if not os.path.exists(BIN + "/uv"):
        shutil.copy(uv, BIN)
    return {"UV_PROJECT_ENVIRONMENT": PREFIX, "UV_NO_SYNC": "1"}
