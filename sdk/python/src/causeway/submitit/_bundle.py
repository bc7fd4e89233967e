"""Packs the program that a server runs: `_runtime`, with this machine's submitit and its dependencies.

They are pure Python, so the server needs neither a package index nor an environment, and unpickles with the same
versions that pickled.
"""

import sys
import zipfile
from pathlib import Path

import cloudpickle
import submitit
import typing_extensions

from . import _runtime

PYTHON_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"

# Any Python 3 can run this as far as the message.
MAIN = """\
import os, sys

found = "%d.%d" % sys.version_info[:2]
if found != {version!r}:
    sys.exit(
        "The job was pickled by Python {version}, but this server runs Python %s. "
        "Set causeway_environment, or a causeway_image that has Python {version}." % found
    )

# The job's own packages may need a later typing_extensions, so this copy comes last.
sys.path[0] = os.path.abspath(sys.path[0])
sys.path.append(os.path.join(sys.path[0], "fallback"))

import causeway_submitit

causeway_submitit.main({tasks_per_node}, {import_paths!r})
"""

# submitit finds a job's environment only among the entry points of installed packages.
PLUGIN = {
    "causeway_submitit-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: causeway-submitit\nVersion: 1\n",
    "causeway_submitit-1.dist-info/entry_points.txt": (
        "[submitit]\njob_environment = causeway_submitit:CausewayJobEnvironment\n"
    ),
}


def write_bundle(path: Path, tasks_per_node: int, import_paths: list[str]) -> None:
    """Writes a zip file that Python can run. Equal arguments give equal bytes, which are uploaded only once."""
    sources = {
        "causeway_submitit.py": Path(_runtime.__file__),
        "fallback/typing_extensions.py": Path(typing_extensions.__file__),
    }
    for package in (submitit, cloudpickle):
        folder = Path(str(package.__file__)).parent
        modules = (file for file in sorted(folder.rglob("*.py")) if not file.name.startswith("test_"))
        sources |= {file.relative_to(folder.parent).as_posix(): file for file in modules}

    main = MAIN.format(version=PYTHON_VERSION, tasks_per_node=tasks_per_node, import_paths=import_paths)
    with zipfile.ZipFile(path, "w") as bundle:
        for name, text in {"__main__.py": main, **PLUGIN}.items():
            bundle.writestr(zipfile.ZipInfo(name), text)
        for name, file in sources.items():
            bundle.writestr(zipfile.ZipInfo(name), file.read_bytes())
