"""Creates the environment with its Python: conda's, one of its own, or that of the image or machine."""

import glob
import operator
import os
import platform
import re
import shutil
import subprocess
import sys

import pyproject
from common import (
    BIN,
    CONDA,
    FILE,
    FOLDER,
    IS_EXPLICIT,
    OWN_PYTHON,
    PREFIX,
    PYTHON,
    SCRATCH,
    SETTINGS,
    BuildError,
    ancestors,
    evaluate,
    read,
    run,
    say,
    site_packages,
    succeeds,
    write,
)
from scripts import split_script, write_script

# With this option, mamba and micromamba would also hide their errors.
CONDA_QUIET = ["-q"] if os.path.basename(CONDA) == "conda" else []
# In the order of preference, if the version is left open.
VERSIONS = ["3.12", "3.11", "3.13", "3.10", "3.14", "3.15", "3.9"]
# Programs for any release of CUDA run on all drivers of its major version.
CUDA_VERSIONS = {11: "11.8", 12: "12.9", 13: "13.0"}
# The first driver of each.
CUDA_DRIVERS = {11: "450.80.02", 12: "525.60.13", 13: "580.65.06"}
QUOTED = r"""["'](.*?)["']"""
STUB_MARKER = "CAUSEWAY_STUB"
USER_SITE_HOOK = (
    "import os, site; user = site.getusersitepackages(); "
    "site.check_enableusersite() and os.path.isdir(user) and site.addsitedir(user)\n"
)


def describe_chips():
    """Installers choose builds by the driver that they see. The task's chips are elsewhere, so they would see none."""
    if SETTINGS["cuda"]:
        os.environ.setdefault("CONDA_OVERRIDE_CUDA", CUDA_VERSIONS[SETTINGS["cuda"]])
        os.environ.setdefault("UV_CUDA_DRIVER_VERSION", CUDA_DRIVERS[SETTINGS["cuda"]])
        say("choosing packages for CUDA " + os.environ["CONDA_OVERRIDE_CUDA"])
    elif SETTINGS["amd_architecture"]:
        os.environ.setdefault("UV_AMD_GPU_ARCHITECTURE", SETTINGS["amd_architecture"])
        say("choosing packages for ROCm on " + os.environ["UV_AMD_GPU_ARCHITECTURE"])

    is_unknown = SETTINGS["vendor"] == "AM" and "UV_AMD_GPU_ARCHITECTURE" not in os.environ
    if is_unknown and os.environ.get("UV_TORCH_BACKEND") == "auto":
        raise BuildError("UV_TORCH_BACKEND=auto needs UV_AMD_GPU_ARCHITECTURE for the task's chips")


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
    if "|" in specifiers:
        return any(satisfies(version, one) for one in re.split(r"\|+", specifiers))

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


def required_python():
    """The specifiers of pyproject.toml or setup.py. Poetry's may have alternatives, with `||` between them."""
    entries = pyproject.entries()
    value = entries.get("project.requires-python") or entries.get("tool.poetry.dependencies.python")
    found = re.match(QUOTED, value or "") or re.search(r"\bpython_requires\s*=\s*" + QUOTED, read(FOLDER + "/setup.py"))

    specifiers = found[1].replace("^", ">=") if found else ""
    return re.sub(r"(?:~|^|(?<=\|))\s*(?=\d)", "==", specifiers)


def pinned_python(specifiers):
    """The version in the nearest .python-version. One above the project may be meant for another project."""
    for folder in ancestors(FILE):
        found = re.search(r"^[^#\n]*?(?<![\d.])(3\.\d+(\.\d+)?)", read(folder + "/.python-version"), re.M)
        if found and (folder == FOLDER or satisfies(found[1], specifiers)):
            return found[1]
    return None


def wanted_python(project):
    """Returns the specifiers that the interpreter must satisfy, and a version that does."""
    specifiers = required_python()
    # A plain list adds to the packages of its image, which another Python would lose.
    adds_to_image = SETTINGS["has_image"] and not project.needs_code()
    pinned = SETTINGS["python"] or (not adds_to_image and pinned_python(specifiers))
    if pinned:
        return "==" + pinned, pinned

    versions = re.findall(r"==\s*(3\.\d+\.\d+)", specifiers) + VERSIONS
    return specifiers, next((version for version in versions if satisfies(version, specifiers)), VERSIONS[0])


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
        interpreter, options, body = split_script(path)
        if interpreter and os.path.realpath(interpreter) == own:
            write_script(name, body, options)

    has_pip = subprocess.call([PYTHON, "-c", "import pip"], stderr=subprocess.DEVNULL) == 0
    if has_pip and not os.path.exists(BIN + "/pip"):
        for name in ["pip", "pip3"]:
            write_script(name, b"import sys\nfrom pip._internal.cli.main import main\nsys.exit(main())\n")


def create_from_conda_file():
    if not CONDA:
        raise BuildError("%s needs micromamba, mamba or conda; name an `image` that has one" % os.path.basename(FILE))

    for variable in ["CONDARC", "MAMBARC"]:
        files = [os.path.join(folder, "." + variable.lower()) for folder in ancestors(FILE)]
        for path in filter(os.path.isfile, files):
            os.environ.setdefault(variable, path)

    text = read(FILE)
    if SETTINGS["python"]:
        text = re.sub(r"^\s*-\s*python\s*([=<>~].*)?$", "", text, flags=re.M)
        item = r"\g<1>\g<2>- python=%s\n\g<2>-" % SETTINGS["python"]
        text = re.sub(r"^(dependencies:.*\n(?:\s*(?:#.*)?\n)*)( *)-", item, text, flags=re.M)
    write(FILE, text)

    command = ["create", "-y"] if IS_EXPLICIT or os.path.basename(CONDA) == "micromamba" else ["env", "create"]
    run("conda could not install the packages", CONDA, *command, *CONDA_QUIET, "-p", PREFIX, "--file", FILE)


def create(project):
    """Creates the environment. Returns whether it depends on this machine's Python."""
    if SETTINGS["kind"] == "conda":
        create_from_conda_file()
        return False

    specifiers, version = wanted_python(project)
    own_fits = bool(OWN_PYTHON) and satisfies(platform.python_version(), specifiers)
    if not (own_fits and SETTINGS["has_image"]) and install_python(version):
        return False

    if not own_fits:
        raise BuildError("cannot get Python %s from conda-forge or with uv; name an `image` that has it" % version)
    extend_own_python()
    return not SETTINGS["has_image"]
