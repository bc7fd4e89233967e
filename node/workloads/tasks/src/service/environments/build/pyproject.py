"""Reads the project's pyproject.toml. `tomllib` would need Python 3.11."""

import re

from common import FOLDER, read


def entries():
    """Maps the dotted name of each table and key to the rest of its line."""
    text = re.sub(r"(?s)(\"\"\"|''').*?\1", '""', read(FOLDER + "/pyproject.toml"))
    table = ""
    found = {}

    for line in text.splitlines():
        header = re.match(r"\s*\[+ *(\w[^]]*)\]", line)
        key = re.match(r"""\s*((?:[-\w. ]|"[^"]*"|'[^']*')+)=\s*(.*)""", line)
        if header:
            table = header[1] + "."
            found[header[1]] = ""
        elif key:
            found[table + key[1]] = key[2]

    return {re.sub("[ \"']", "", name): value for name, value in found.items()}


def find_table(pattern):
    """The name of the first table that matches, in whichever form it is written."""
    matches = (re.match(r"(%s)(\.|$)" % pattern, name) for name in entries())
    return next((found[1] for found in matches if found), None)


def has_table(name):
    return bool(find_table(re.escape(name)))
