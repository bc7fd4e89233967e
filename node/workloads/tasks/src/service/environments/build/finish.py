"""Makes the finished environment independent of this run, and finds what it needs from the servers that use it."""

import glob
import os
import re
import shutil
import subprocess

from common import BIN, PREFIX, PYTHON, SETTINGS, distributions, read, say, site_packages, warn, write
from interpreter import STUB_MARKER
from scripts import split_script, write_script

# A wheel for a newer C library than this may not load in another region.
PORTABLE_GLIBC = 28
# The time of all files: 2000-01-01. With it, unchanged packages are the same bytes in each build, and are stored once.
FILE_TIME = 946684800
CERTIFICATES_HOOK = (
    "import os, sys; found = list(filter(os.path.exists, ['/etc/ssl/certs/ca-certificates.crt', "
    "'/etc/pki/tls/certs/ca-bundle.crt', sys.prefix + '/ssl/cacert.pem'])); "
    "found and os.environ.setdefault('SSL_CERT_FILE', found[0])\n"
)
# Moves the PYTHONPATH of the site or image behind the environment's packages. Its file's name sorts after theirs.
ORDER_HOOK = (
    "import os, sys; base = os.environ.get('CAUSEWAY_BASE_PYTHONPATH', '').split(':'); "
    "base = set(map(os.path.abspath, filter(None, base))); sys.path.sort(key=base.__contains__)\n"
)
# Goes at the top of the environment's `pip`.
PIP_WARNING = b"""import os, sys
if "CAUSEWAY_WORKSPACE" in os.environ and "install" in sys.argv and not {"--user", "--target", "-t"} & set(sys.argv):
    sys.stderr.write("warning: changes to the environment are lost at a stop; `pip install --user` keeps a package\\n")
"""


def relocate():
    for marker in glob.glob(PREFIX + "/lib/python*/site-packages/*.dist-info/" + STUB_MARKER):
        shutil.rmtree(os.path.dirname(marker), ignore_errors=True)

    for path in glob.glob(BIN + "/*"):
        interpreter, options, body = split_script(path)
        if interpreter and not os.path.islink(path) and os.path.realpath(interpreter).startswith(PREFIX):
            write_script(os.path.basename(path), body, options)

    for path in glob.glob(BIN + "/pip") + glob.glob(BIN + "/pip3*"):
        lines = read(path).encode().split(b"\n", 2)
        if not os.path.islink(path) and lines[0] == b"#!/bin/sh" and PIP_WARNING not in lines[-1]:
            write_script(os.path.basename(path), PIP_WARNING + lines[-1])

    for script in glob.glob(BIN + "/[aA]ctivate*"):
        os.remove(script)
    write(BIN + "/activate", 'export PATH="$CAUSEWAY_ENVIRONMENT/bin:$PATH"\n')
    write(BIN + "/deactivate", "#!/bin/sh\n# The task's environment stays active.\n", 0o755)
    write(BIN + "/causeway-activate.sh", SETTINGS["activation_script"])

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
    write(os.path.join(site_packages(), "~causeway-activation.pth"), ORDER_HOOK)
    if not os.path.exists(PREFIX + "/pyvenv.cfg"):
        write(os.path.join(site_packages(), "causeway-certificates.pth"), CERTIFICATES_HOOK)

    say("compiling bytecode")
    workers = os.environ.get("CAUSEWAY_CPUS", "1")
    options = ["-qq", "-f", "-j", workers, "--invalidation-mode", "unchecked-hash"]
    # Bytecode records this path in place of the run's. Python corrects it at each import.
    library = os.path.dirname(site_packages())
    options += ["-d", os.path.relpath(library, os.path.dirname(PREFIX))]
    # Packages contain files that are not meant to compile.
    command = [PYTHON, "-W", "ignore", "-m", "compileall"] + options + [library]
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


def needed_cuda():
    """The major version of CUDA that the installed packages bring, if any."""
    majors = []
    for name, version in distributions():
        if re.fullmatch(r"nvidia-cuda-runtime(-cu\d+)?", name):
            majors += re.findall(r"^(1\d)\.", version)
        majors += re.findall(r"\+cu(1\d)\d", version)
    for record in glob.glob(PREFIX + "/conda-meta/*.json"):
        majors += re.findall(r"^(?:cuda-version|cuda-cudart|cudatoolkit)-(1\d)\.", os.path.basename(record))

    needed = max(map(int, majors), default=None)
    if needed and SETTINGS["cuda"] and needed > SETTINGS["cuda"]:
        warn(
            "these packages need a driver for CUDA %d, which the task's pools may lack; if so, "
            "choose builds for CUDA %d" % (needed, SETTINGS["cuda"])
        )

    if SETTINGS["vendor"] and any(name == "torch" and "+cpu" in version for name, version in distributions()):
        warn("this PyTorch is the build for CPUs; on its own it cannot use the task's chips")
    return needed


def has_rocm():
    """Whether a package is built for AMD's chips."""
    names = ["%s-%s" % package for package in distributions()]
    names += map(os.path.basename, glob.glob(PREFIX + "/conda-meta/*.json"))
    return any(
        re.search(r"\+rocm|^(rocm-sdk-core|rocm-core|hip-runtime-amd|jax-rocm\d+-plugin)-", name) for name in names
    )


def fix_times_and_modes():
    """Both are in the archive's headers, so they decide whether two builds share chunks. Runs see only `x`."""
    for folder, folders, files in os.walk(PREFIX):
        for name in folders + files:
            path = os.path.join(folder, name)
            os.utime(path, (FILE_TIME, FILE_TIME), follow_symlinks=False)
            if not os.path.islink(path):
                os.chmod(path, 0o755 if os.stat(path).st_mode & 0o100 else 0o644)
