"""The variables that activate the environment, in the build and in runs."""

import glob
import json
import os
import re
import subprocess

from common import BIN, FILE, ORIGINAL_VARIABLES, PREFIX, SETTINGS, read, say, shell

VARIABLES_BYTES_MAX = 12000
# Stands for the value that a search path has before the activation, which only a run knows.
INHERITED = "/inherited/%s/"


def activate():
    """Makes the environment this process's own. Returns the variables that runs need for the same."""
    if os.path.isdir(PREFIX + "/conda-meta"):
        variables = dict(conda_variables(), CONDA_PREFIX=PREFIX)
    elif os.path.exists(PREFIX + "/pyvenv.cfg"):
        variables = {"VIRTUAL_ENV": PREFIX}
    else:
        variables = {"UV_SYSTEM_PYTHON": "1"}

    for name in {"VIRTUAL_ENV", "CONDA_PREFIX", "UV_SYSTEM_PYTHON", "UV_PYTHON"} - set(variables):
        os.environ.pop(name, None)
    os.environ["CAUSEWAY_ENVIRONMENT"] = PREFIX
    if BIN not in os.environ["PATH"].split(":"):
        os.environ["PATH"] = BIN + ":" + os.environ["PATH"]

    for name, value in variables.items():
        if name.endswith("PATH"):
            value = ":".join(filter(None, value.replace("$" + name, os.environ.get(name, "")).split(":")))
        os.environ[name] = value
    return variables


def conda_variables():
    """What `conda activate` sets: the packages' variables, then the file's, then those of the activation scripts."""
    variables = {}
    for path in sorted(glob.glob(PREFIX + "/etc/conda/env_vars.d/*")):
        variables.update(json.loads(read(path)))

    for name, value in json.loads(read(PREFIX + "/conda-meta/state") or "{}").get("env_vars", {}).items():
        # micromamba stores an empty value as "null".
        is_empty = value in (None, "null") and re.search(r"^\s+%s:\s*$" % re.escape(name), read(FILE), re.M)
        variables[name] = "" if is_empty else value
    variables = {name: str(value) for name, value in variables.items()}

    scripts = sorted(glob.glob(PREFIX + "/etc/conda/activate.d/*.sh"))
    if scripts:
        variables.update(set_by(scripts, variables))
    return variables


def set_by(scripts, variables):
    """Runs activation scripts. A search path that they extend refers to itself in the result, as in `/a:$PATH`."""
    start = dict(ORIGINAL_VARIABLES, CONDA_PREFIX=PREFIX, PATH=BIN + ":" + ORIGINAL_VARIABLES["PATH"])
    for name in re.findall(r"\b(\w+PATH)=.*\$\{?\1\b", "\n".join(map(read, scripts))):
        start[name] = INHERITED % name
    start.update(variables)

    def after(sourced):
        script = 'for script; do . "$script" >&2; done; env -0'
        listed = subprocess.check_output([shell(), "-c", script, "activate"] + sourced, env=start)
        return dict(entry.split("=", 1) for entry in os.fsdecode(listed).split("\0") if "=" in entry)

    before = after([])
    changed = {}
    for name, value in after(scripts).items():
        if before.get(name) == value or "BACKUP" in name:
            continue
        if name == "PATH":
            value = value.replace(start["PATH"], "$PATH")
        elif name.endswith("PATH"):
            value = value.replace(INHERITED % name, "$" + name)
        changed[name] = re.sub(INHERITED % r"\w+" + ":?", "", value)
    return changed


def for_runs(variables):
    """Backends expand `$PWD` and `$HOME` at the start of a value, and anywhere in search paths."""
    kept = {}
    for name, value in sorted(variables.items(), key=lambda item: len(item[1])):
        for path, reference in [(PREFIX, "$PWD/" + SETTINGS["folder"]), (os.environ["HOME"] + "/", "$HOME/")]:
            value = value.replace(path, reference, -1 if name.endswith("PATH") else int(value.startswith(path)))

        if len(json.dumps(dict(kept, **{name: value}))) <= VARIABLES_BYTES_MAX:
            kept[name] = value
        else:
            say("warning: there are too many variables, so runs do not get " + name)
    return kept
