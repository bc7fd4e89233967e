"""Makes installed Python scripts start the interpreter next to them, wherever the environment is."""

import os
import re

from common import BIN, write

# To Python, a form feed and `#` begin a comment, so the script keeps its docstring and its `__future__` imports. To the
# shell they are a command that does not exist, which the `exec` follows.
LAUNCHER = b'#!/bin/sh\n\f# 2>/dev/null; exec "$(dirname -- "$(realpath -- "$0")")/python3"%s "$0" "$@"%s\n'


def split_script(path):
    """Returns the interpreter that a Python script names, its options, and the rest of the script."""
    if not os.path.isfile(path) or not os.access(path, os.R_OK):
        return None, b"", b""

    with open(path, "rb") as file:
        head = file.read(4096)
        # Installers use the second form if the path is long.
        plain = re.match(rb"#! ?(/\S*/python[\d.]*)( [-\w ]*)?.*\n", head)
        found = plain or re.match(rb"#!/bin/sh\n'''exec' ['\"]?(/.*?/python[\d.]*)['\"]?() .*\n' '''\n", head)
        if not found:
            return None, b"", b""
        return os.fsdecode(found.group(1)), found.group(2) or b"", head[found.end() :] + file.read()


def write_script(name, body, options=b""):
    # Python looks for the encoding only in the first two lines.
    encoding = re.match(rb"[ \t]*#.*?(coding[:=][ \t]*[-\w.]+)", body)
    comment = b" # " + encoding.group(1) if encoding else b""
    write(os.path.join(BIN, name), LAUNCHER % (options, comment) + body, 0o755)
