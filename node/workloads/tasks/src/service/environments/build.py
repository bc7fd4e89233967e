"""Builds an environment in the run's folder. build.sh starts it, with Python 3.6 or later.

Runs mount the result read-only, and on some platforms at another path. So it must name no path of this run, and needs
bytecode that stays valid when the files' times change.
"""

import configparser
import glob
import json
import operator
import os
import platform
import re
import shutil
import subprocess
import sys

SETTINGS = json.loads(sys.argv[1])
SCRATCH, OWN_PYTHON, CONDA = sys.argv[2:5]
PREFIX = os.path.abspath(SETTINGS["folder"])
BIN = os.path.join(PREFIX, "bin")
PYTHON = os.path.join(BIN, "python3")
FILE = os.path.abspath(SETTINGS["file"] or "none")
FOLDER = os.path.dirname(FILE)
# With this option, mamba and micromamba would also hide their errors.
CONDA_QUIET = ["-q"] if os.path.basename(CONDA) == "conda" else []

# In the order of preference, if the version is left open.
VERSIONS = ["3.12", "3.11", "3.13", "3.10", "3.14", "3.9"]
# A wheel for a newer C library than this may not load in another region.
PORTABLE_GLIBC = 28
VARIABLES_BYTES_MAX = 12000
EDITABLE_PROJECT = r"^( *)- +(-e|--editable) +\./?\s*$"
STUB_MARKER = "CAUSEWAY_STUB"
# Both a shell script and Python: it starts the interpreter next to the script.
LAUNCHER = b"#!/bin/sh\n'''exec' \"$(dirname -- \"$(realpath -- \"$0\")\")/python3\" \"$0\" \"$@\"\n' '''\n"
# Start-up hooks. The first does what an editable install of the working folder would.
PROJECT_HOOK = (
    "import os, sys; top = os.path.dirname(os.environ.get('CAUSEWAY_ENVIRONMENT', sys.prefix)); "
    "sys.path.extend([os.path.join(top, 'src'), top])\n"
)
USER_SITE_HOOK = (
    "import os, site; user = site.getusersitepackages(); "
    "site.check_enableusersite() and os.path.isdir(user) and site.addsitedir(user)\n"
)
CERTIFICATES_HOOK = (
    "import os, sys; found = list(filter(os.path.exists, ['/etc/ssl/certs/ca-certificates.crt', "
    "'/etc/pki/tls/certs/ca-bundle.crt', sys.prefix + '/ssl/cacert.pem'])); "
    "found and os.environ.setdefault('SSL_CERT_FILE', found[0])\n"
)
# Goes at the top of the environment's `pip`.
PIP_WARNING = b"""import os, sys
if "CAUSEWAY_WORKSPACE" in os.environ and "install" in sys.argv and not {"--user", "--target", "-t"} & set(sys.argv):
    sys.stderr.write("warning: changes to the environment are lost at a stop; `pip install --user` keeps a package\\n")
"""
# How pip and uv report a local path that is absent.
MISSING_FILE = rb"No such file|not found at|File not found|does not exist|not appear to be a Python|is not installable"


class BuildError(Exception):
    pass


def say(text):
    print("environment: " + text)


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


def configure_uv():
    """Makes uv use the indexes that pip would, in the same way."""
    files = configparser.RawConfigParser()
    files.read(["/etc/xdg/pip/pip.conf", "/etc/pip.conf", os.environ.get("PIP_CONFIG_FILE", "")])

    for option, variable, separator in [
        ("index-url", "UV_DEFAULT_INDEX", ""),
        ("extra-index-url", "UV_EXTRA_INDEX_URL", " "),
        ("trusted-host", "UV_INSECURE_HOST", " "),
        ("find-links", "UV_FIND_LINKS", ","),
        ("constraint", "UV_CONSTRAINT", " "),
    ]:
        stored = files.get("install", option, fallback=files.get("global", option, fallback=""))
        value = os.environ.get("PIP_" + option.upper().replace("-", "_"), stored)
        if value.strip() and not (option == "index-url" and "UV_INDEX_URL" in os.environ):
            os.environ.setdefault(variable, separator.join(value.split()))

    os.environ.setdefault("UV_INDEX_STRATEGY", "unsafe-best-match")
    os.environ.setdefault("UV_HTTP_TIMEOUT", "300")
    os.environ.update(UV_LINK_MODE="copy", PIP_DISABLE_PIP_VERSION_CHECK="1", PIP_ROOT_USER_ACTION="ignore")


def find_uv(python):
    """Returns uv's path, after installing it with the pip of `python` if necessary."""
    tools = os.path.join(SCRATCH, "tools")
    if not shutil.which("uv"):
        command = [python, "-m", "pip", "install", "-q", "--retries", "2", "--only-binary", ":all:", "--target", tools]
        subprocess.call(command + ["uv"], stderr=subprocess.DEVNULL)
        os.environ["PATH"] += os.pathsep + os.path.join(tools, "bin")
    return shutil.which("uv")


def satisfies(version, specifiers):
    """Compares a version with specifiers such as `>=3.10,<3.13`, to as many parts as both have."""
    tests = {"==": operator.eq, "!=": operator.ne, ">=": operator.ge, "<=": operator.le, ">": operator.ge}
    parts = [int(part) for part in version.split(".")]

    for relation, bound in re.findall(r"([<>=!~]=?)\s*(\d+(?:\.\d+)*)", specifiers):
        bound = [int(part) for part in bound.split(".")][: len(parts)]
        own = parts[: len(bound)]
        if relation == "~=":
            holds = own >= bound and own[: max(len(bound) - 1, 1)] == bound[: max(len(bound) - 1, 1)]
        else:
            holds = tests.get(relation, operator.lt)(own, bound)
        if not holds:
            return False
    return True


def wanted_python():
    """Returns the specifiers that the interpreter must satisfy, and a version that does."""
    pinned = re.search(r"3\.\d+(\.\d+)?", SETTINGS["python"] or read(os.path.join(FOLDER, ".python-version")))
    if pinned:
        return "==" + pinned.group(), pinned.group()

    required = re.search(r"""^requires-python\s*=\s*["'](.*?)["']""", read(FOLDER + "/pyproject.toml"), re.M)
    specifiers = required.group(1) if required else ""
    return specifiers, next((version for version in VERSIONS if satisfies(version, specifiers)), VERSIONS[0])


def install_python(version):
    """Puts a Python of its own into the environment. Returns whether that worked."""
    if CONDA and os.environ.get("CONDA_OFFLINE") != "true":
        say("installing Python %s from conda-forge" % version)
        channel = ["--override-channels", "-c", "conda-forge"]
        if succeeds(CONDA, "create", *CONDA_QUIET, "-y", "-p", PREFIX, *channel, "python=" + version, "pip"):
            return True
        shutil.rmtree(PREFIX, ignore_errors=True)

    uv = os.environ.get("UV_PYTHON_DOWNLOADS") != "never" and find_uv(sys.executable)
    if not uv:
        return False

    say("installing Python %s with uv" % version)
    folder = os.path.join(SCRATCH, "standalone")
    if not succeeds(uv, "python", "install", "--no-config", "--install-dir", folder, version):
        return False

    shutil.move(os.path.realpath(glob.glob(folder + "/cpython-*")[0]), PREFIX)
    for marker in glob.glob(PREFIX + "/lib/python*/EXTERNALLY-MANAGED"):
        os.remove(marker)
    return True


def extend_own_python():
    """Creates a virtual environment that adds to the packages of the image or machine."""
    say("adding to the packages of " + OWN_PYTHON)
    # A link to the interpreter would lead out of the folder.
    options = ["--copies", "--without-pip", "--system-site-packages"]
    run("cannot create a virtual environment", OWN_PYTHON, "-m", "venv", *options, PREFIX)

    # A copy may look for its library next to itself.
    if subprocess.call([PYTHON, "-c", ""], stderr=subprocess.DEVNULL) != 0:
        for library in glob.glob(evaluate(OWN_PYTHON, "sys.base_prefix") + "/lib/libpython3*.so*"):
            shutil.copy(library, PREFIX + "/lib")

    # That Python may itself be a virtual environment. The user's packages precede its own, as they do there.
    folders = [folder for folder in evaluate(OWN_PYTHON, "site.getsitepackages()") if os.path.isdir(folder)]
    lines = ["import site; site.addsitedir(%r)\n" % folder for folder in folders]
    write(os.path.join(site_packages(), "~causeway-base.pth"), USER_SITE_HOOK + "".join(lines))

    add_stubs(folders)
    add_own_scripts()


def add_stubs(folders):
    """Shows uv the packages of the base, which it would otherwise install again. Removing a stub removes no code."""
    target, seen = site_packages(), set()

    for info in (path for folder in folders for path in glob.glob(folder + "/*.dist-info")):
        name = os.path.basename(info)
        project = re.sub(r"[-_.]+", "_", name.rsplit("-", 2)[0].lower())
        if project in seen or not os.path.isfile(info + "/METADATA"):
            continue
        seen.add(project)

        stub = os.path.join(target, name)
        os.mkdir(stub)
        for kept in ["METADATA", "WHEEL", "entry_points.txt"]:
            if os.path.isfile(os.path.join(info, kept)):
                shutil.copyfile(os.path.join(info, kept), os.path.join(stub, kept))
        write(os.path.join(stub, STUB_MARKER), "")
        write(stub + "/RECORD", "".join("%s/%s,,\n" % (name, file) for file in os.listdir(stub) + ["RECORD"]))


def add_own_scripts():
    """Repeats scripts such as torchrun, which would otherwise start a Python that lacks the new packages."""
    folders = {evaluate(OWN_PYTHON, "sysconfig.get_path('scripts')"), "/usr/local/bin"}
    own = os.path.realpath(evaluate(OWN_PYTHON, "sys.executable"))

    for path in (path for folder in folders for path in glob.glob(folder + "/*")):
        name = os.path.basename(path)
        if name in ("conda", "mamba") or os.path.lexists(os.path.join(BIN, name)):
            continue
        interpreter, body = split_script(path)
        if interpreter and os.path.realpath(interpreter) == own:
            write(os.path.join(BIN, name), LAUNCHER + body, 0o755)

    has_pip = subprocess.call([PYTHON, "-c", "import pip"], stderr=subprocess.DEVNULL) == 0
    if has_pip and not os.path.exists(BIN + "/pip"):
        for name in ["pip", "pip3"]:
            add_script(name, "pip._internal.cli.main", "main")


def add_script(name, module, function):
    body = "import sys\nimport %s\nsys.exit(%s.%s())\n" % (module, module, function)
    write(os.path.join(BIN, name), LAUNCHER + body.encode(), 0o755)


def split_script(path):
    """Returns the interpreter that a Python script names, and the rest of the script."""
    if not os.path.isfile(path) or not os.access(path, os.R_OK):
        return None, b""

    with open(path, "rb") as file:
        head = file.read(4096)
        # Installers use the second form if the path is long.
        plain = re.match(rb"#! ?(/\S*/python[\d.]*)( .*)?\n", head)
        found = plain or re.match(rb"#!/bin/sh\n'''exec' ['\"]?(/.*?/python[\d.]*)['\"]? .*\n' '''\n", head)
        if not found:
            return None, b""
        return os.fsdecode(found.group(1)), head[found.end() :] + file.read()


def create_from_conda_file():
    if not CONDA:
        raise BuildError("%s needs micromamba, mamba or conda; name an `image` that has one" % os.path.basename(FILE))

    text = FILE_TEXT
    if SETTINGS["python"]:
        text = re.sub(r"^\s*-\s*python\s*([=<>~].*)?$", "", text, flags=re.M)
        item = r"\g<1>\g<2>- python=%s\n\g<2>-" % SETTINGS["python"]
        text = re.sub(r"^(dependencies:.*\n(?:\s*(?:#.*)?\n)*)( *)-", item, text, flags=re.M)
    write(FILE, re.sub(EDITABLE_PROJECT, r"\1- pip", text, flags=re.M))

    command = ["create", "-y"] if os.path.basename(CONDA) == "micromamba" else ["env", "create"]
    run("conda could not install the packages", CONDA, *command, *CONDA_QUIET, "-p", PREFIX, "-f", FILE)


def create():
    """Creates the environment. Returns whether it depends on this machine's Python."""
    if SETTINGS["kind"] == "conda":
        create_from_conda_file()
        return False

    specifiers, version = wanted_python()
    own_fits = bool(OWN_PYTHON) and satisfies(platform.python_version(), specifiers)
    if not (own_fits and SETTINGS["has_image"]) and install_python(version):
        return False

    if not own_fits:
        raise BuildError("cannot get Python %s from conda-forge or with uv; name an `image` that has it" % version)
    extend_own_python()
    return not SETTINGS["has_image"]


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
    os.environ.update(variables, CAUSEWAY_ENVIRONMENT=PREFIX)
    if not os.environ["PATH"].startswith(BIN):
        os.environ["PATH"] = BIN + os.pathsep + os.environ["PATH"]
    return variables


def conda_variables():
    """What `conda activate` would set."""
    variables = json.loads(read(PREFIX + "/conda-meta/state") or "{}").get("env_vars", {})
    for path in sorted(glob.glob(PREFIX + "/etc/conda/env_vars.d/*")):
        variables.update(json.loads(read(path)))

    def after(scripts):
        script = 'for script; do . "$script" >&2; done; env -0'
        environment = dict(ORIGINAL_VARIABLES, CONDA_PREFIX=PREFIX, PATH=BIN + os.pathsep + ORIGINAL_VARIABLES["PATH"])
        listed = subprocess.check_output([shell(), "-c", script, "activate"] + scripts, env=environment)
        return dict(entry.split("=", 1) for entry in os.fsdecode(listed).split("\0") if "=" in entry)

    scripts = sorted(glob.glob(PREFIX + "/etc/conda/activate.d/*.sh"))
    if scripts:
        before = after([])
        changed = {name: value for name, value in after(scripts).items() if before.get(name) != value}
        variables.update({name: value for name, value in changed.items() if "BACKUP" not in name and name != "PATH"})
    return {name: str(value) for name, value in variables.items()}


def shell():
    return shutil.which("bash") or "/bin/sh"


def requirements_options():
    """Returns the installer's options for a requirements file, and whether that names the project itself."""
    lines, options, names_project = [], ["-r", FILE], False
    has_code = any(os.path.exists(path) for path in ["setup.py", "src"])

    for line in FILE_TEXT.splitlines():
        # An editable install would point into this run's folder.
        line = re.sub(r"^\s*(-e|--editable)[\s=]+", "", line)
        project = re.match(r"\s*\./?(?:\[(.*)\])?\s*(#.*)?$", line)
        if project and not has_code:
            names_project = True
            if os.path.exists("pyproject.toml"):
                options += ["-r", "pyproject.toml"]
                options += ["--extra=" + extra.strip() for extra in (project.group(1) or "").split(",") if extra]
            else:
                say("warning: the project's dependencies are unknown; list them, or add `.` to `environment.inputs`")
            continue

        # As with pip, the file's index takes precedence.
        if re.match(r"\s*(-i|--index-url)\b", line):
            os.environ.pop("UV_DEFAULT_INDEX", None)
        lines.append(line)

    write(FILE, "\n".join(lines) + "\n")
    return options, names_project


def project_options(uv):
    if not uv:
        raise BuildError("pyproject.toml needs uv, which is not installed and not in the package index")
    if not os.path.exists(FOLDER + "/pyproject.toml"):
        raise BuildError("uv.lock needs its pyproject.toml; add that to `environment.inputs`")

    os.chdir(FOLDER)
    lock = read("uv.lock")
    if not lock:
        return ["-r", "pyproject.toml"]

    # The lock names PyPI's own addresses. Its versions and hashes hold for a mirror too.
    exported = os.path.join(SCRATCH, "locked.txt")
    export = ["export", "-q", "--frozen", "--no-emit-project", "--no-editable", "--python", PYTHON, "-o", exported]
    run("uv could not read uv.lock", uv, *export)

    indexes = set(re.findall(r'source = \{ registry = "(http.*?)" \}', lock)) - {"https://pypi.org/simple"}
    return ["--no-config", "--no-deps", "-r", exported] + ["--extra-index-url=" + url for url in sorted(indexes)]


def install(command):
    advice = ""
    with subprocess.Popen(command, stderr=subprocess.PIPE) as installer:
        for line in installer.stderr:
            sys.stderr.buffer.write(line)
            if re.search(MISSING_FILE, line):
                advice = "; if a local file is missing, add it to `environment.inputs`"

    if installer.returncode != 0:
        raise BuildError("the packages could not be installed" + advice)


def install_packages():
    """Returns the variables that the installed packages need."""
    uv, top = find_uv(PYTHON), os.getcwd()
    options, names_project = [], SETTINGS["kind"] == "project" or bool(re.search(EDITABLE_PROJECT, FILE_TEXT, re.M))
    if SETTINGS["kind"] == "project":
        options = project_options(uv)
    elif SETTINGS["kind"] == "requirements":
        options, names_project = requirements_options()

    if uv:
        installer = [uv, "pip", "install", "--python", PYTHON]
        installer += ["--no-index"] if os.environ.get("PIP_NO_INDEX", "0").lower() in ("1", "true", "yes") else []
    else:
        say("uv is not available, so pip installs the packages")
        installer = [PYTHON, "-m", "pip", "install", "--no-cache-dir"]

    # Resolve both together, unless a lock has fixed the file's versions.
    packages = SETTINGS["packages"]
    rounds = [options, packages] if "--no-deps" in options else [options + packages]
    for arguments in filter(None, rounds):
        install(installer + arguments)

    if names_project:
        add_project()
    os.chdir(top)

    if SETTINGS["kind"] != "project":
        return {}
    if not os.path.exists(BIN + "/uv"):
        shutil.copy(uv, BIN)
    return {"UV_PROJECT_ENVIRONMENT": PREFIX, "UV_NO_SYNC": "1"}


def add_project():
    """The project's code comes with each task, so that an edit needs no new build."""
    say("the project itself is imported from each run's folder")
    write(os.path.join(site_packages(), "causeway-project.pth"), PROJECT_HOOK)

    scripts = re.search(r"^\[project\.scripts\]\s*$(.*?)(^\[|\Z)", read("pyproject.toml"), re.M | re.S)
    entry = r"""^["']?([\w.-]+)["']?\s*=\s*["']([\w.]+):([\w.]+)["']"""
    for name, module, function in re.findall(entry, scripts.group(1) if scripts else "", re.M):
        add_script(name, module, function)


def set_up():
    before = set(os.listdir("."))
    options = ["-e", "-o", "pipefail"] if shutil.which("bash") else ["-e"]
    say("running `setup`")
    run("`setup` failed", shell(), *options, "-c", SETTINGS["setup"], "setup")

    lost = sorted(set(os.listdir(".")) - before)
    if lost:
        say("warning: runs get only $CAUSEWAY_ENVIRONMENT, and not what `setup` left here: " + ", ".join(lost))

    for path in glob.glob(PREFIX + "/lib/python*/site-packages/*.dist-info/direct_url.json"):
        origin = json.loads(read(path))
        source = origin["url"][len("file://") :]
        if origin.get("dir_info", {}).get("editable") and not os.path.realpath(source).startswith(PREFIX):
            raise BuildError("`setup` installed %s with -e, but runs do not get that folder; leave out -e" % source)


def relocate():
    for marker in glob.glob(PREFIX + "/lib/python*/site-packages/*.dist-info/" + STUB_MARKER):
        shutil.rmtree(os.path.dirname(marker), ignore_errors=True)

    for path in glob.glob(BIN + "/*"):
        interpreter, body = split_script(path)
        if interpreter and not os.path.islink(path) and os.path.realpath(interpreter).startswith(PREFIX):
            write(path, LAUNCHER + body, 0o755)

    for path in glob.glob(BIN + "/pip") + glob.glob(BIN + "/pip3*"):
        script = read(path).encode()
        if script.startswith(LAUNCHER) and not os.path.islink(path):
            write(path, LAUNCHER + PIP_WARNING + script[len(LAUNCHER) :], 0o755)

    for script in glob.glob(BIN + "/[aA]ctivate*"):
        os.remove(script)
    write(BIN + "/activate", 'export PATH="$CAUSEWAY_ENVIRONMENT/bin:$PATH"\n')

    # The store keeps no link that leaves the folder.
    for folder, folders, files in os.walk(PREFIX):
        for path in filter(os.path.islink, (os.path.join(folder, name) for name in folders + files)):
            target = os.path.realpath(path)
            os.remove(path)
            if os.path.exists(target) and target.startswith(PREFIX + "/"):
                os.symlink(os.path.relpath(target, folder), path)
            elif os.path.isfile(target):
                shutil.copy(target, path)
            elif os.path.isdir(target):
                say("warning: left out %s, which links to %s" % (os.path.relpath(path, PREFIX), target))


def finish_python():
    if not os.path.exists(PREFIX + "/pyvenv.cfg"):
        write(os.path.join(site_packages(), "causeway-certificates.pth"), CERTIFICATES_HOOK)

    say("compiling bytecode")
    workers = os.environ.get("CAUSEWAY_CPUS", "1")
    options = ["-qq", "-f", "-j", workers, "--invalidation-mode", "unchecked-hash"]
    # Packages contain files that are not meant to compile.
    command = [PYTHON, "-W", "ignore", "-m", "compileall"] + options + [os.path.dirname(site_packages())]
    subprocess.call(command, stderr=subprocess.DEVNULL)


def needs_this_system():
    """Whether a package was compiled here, or needs a C library that other machines may lack."""
    for path in glob.glob(PREFIX + "/lib/python*/site-packages/*.dist-info/WHEEL"):
        if read(os.path.join(os.path.dirname(path), "INSTALLER")).strip() == "conda":
            continue
        tags = read(path)
        minors = [int(minor) for minor in re.findall(r"manylinux_2_(\d+)", tags)]
        if min(minors, default=0) > PORTABLE_GLIBC or (not minors and "-linux_" in tags):
            return True
    return False


def report(variables, uses_machine):
    """Writes what the origin adds to the tasks. Backends expand `$PWD` at the start of a value, and in search paths."""
    kept = {}
    for name, value in sorted(variables.items(), key=lambda item: len(item[1])):
        count = -1 if name.endswith("PATH") else int(value.startswith(PREFIX))
        value = value.replace(PREFIX, "$PWD/" + SETTINGS["folder"], count)
        if len(json.dumps(dict(kept, **{name: value}))) <= VARIABLES_BYTES_MAX:
            kept[name] = value
        else:
            say("warning: there are too many variables, so runs do not get " + name)

    if uses_machine:
        say("it depends on this machine's system, so its tasks stay in this region; an `image` avoids that")
    write(SETTINGS["facts"], json.dumps({"variables": kept, "uses_machine": uses_machine}))


def main():
    if platform.machine() != SETTINGS["architecture"]:
        say("warning: this pool is listed as %s, but is %s; its operator can set that with `pool change --architecture`"
            % (SETTINGS["architecture"], platform.machine()))

    configure_uv()
    uses_machine = create()
    os.makedirs(BIN, exist_ok=True)
    # A run with chips returns the files that it leaves behind, except in caches.
    write(PREFIX + "/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55\n")
    activate()

    variables = {}
    if os.path.exists(PYTHON):
        variables = install_packages()
    elif SETTINGS["packages"]:
        raise BuildError("`packages` needs Python; add it to the dependencies of " + os.path.basename(FILE))

    if SETTINGS["setup"]:
        set_up()
    variables.update(activate())

    relocate()
    if os.path.exists(PYTHON):
        finish_python()
    report(variables, not SETTINGS["has_image"] and (uses_machine or needs_this_system()))

    os.rename(PREFIX, SETTINGS["result"])
    say("built")


FILE_TEXT = read(FILE)
ORIGINAL_VARIABLES = dict(os.environ)
try:
    main()
except BuildError as error:
    sys.exit("error: %s" % error)
