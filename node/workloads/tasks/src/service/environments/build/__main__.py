"""Builds an environment in the run's folder. build.sh starts it, with Python 3.6 or later.

The project's own tool does the installation. The other steps prepare its files, and make the result portable: runs
mount it read-only, and on some platforms at another path. So it must name no path of this run, and needs bytecode that
stays valid when the files' times change.
"""

import json
import os
import platform
import shutil
import sys

import cache
import finish
import indexes
import install
import interpreter
from activation import activate, for_runs
from common import BIN, FILE, PREFIX, PYTHON, SETTINGS, WARNINGS, BuildError, run, say, shell, warn, write
from project import Project


def set_up():
    before = set(os.listdir("."))
    options = ["-e", "-o", "pipefail"] if shutil.which("bash") else ["-e"]
    say("running `setup`")
    run("`setup` failed", shell(), *options, "-c", SETTINGS["setup"], "setup")

    lost = sorted(set(os.listdir(".")) - before)
    if lost:
        warn("runs get only $CAUSEWAY_ENVIRONMENT, and not what `setup` left here: " + ", ".join(lost))


def main():
    if platform.machine() != SETTINGS["architecture"]:
        say(
            "warning: this pool is listed as %s, but is %s; its operator can set that with `pool change --architecture`"
            % (SETTINGS["architecture"], platform.machine())
        )

    project = Project()
    tool = install.choose_tool()
    project.locate_paths()
    indexes.configure(tool, project)
    interpreter.describe_chips()
    cache.restore()

    uses_machine = interpreter.create(project)
    os.makedirs(BIN, exist_ok=True)
    # A run with chips returns the files that it leaves behind, except in caches.
    write(PREFIX + "/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55\n")
    activate()

    variables = {}
    if os.path.exists(PYTHON):
        variables = install.install_packages(tool, project)
    elif SETTINGS["packages"]:
        raise BuildError("`packages` needs Python; add it to the dependencies of " + os.path.basename(FILE))

    if SETTINGS["setup"]:
        set_up()
    variables.update(activate())

    if os.path.exists(PYTHON):
        project.relocate()
    finish.relocate()
    if os.path.exists(PYTHON):
        finish.finish_python()
    cache.save()
    finish.fix_times_and_modes()

    uses_machine = not SETTINGS["has_image"] and (uses_machine or finish.needs_this_system())
    if uses_machine:
        say("it depends on this machine's system, so its tasks stay in this region; an `image` avoids that")
    facts = {"variables": for_runs(variables), "uses_machine": uses_machine, "cuda": finish.needed_cuda()}
    facts["has_rocm"] = finish.has_rocm()
    facts["warnings"] = WARNINGS
    write(SETTINGS["facts"], json.dumps(facts))

    os.rename(PREFIX, SETTINGS["result"])
    say("built")


try:
    main()
except BuildError as error:
    sys.exit("error: %s" % error)
