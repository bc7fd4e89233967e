"""Recognises files with keys and logins, as `adapters/files/src/credentials.rs` does, of whose list this has a copy."""

import codecs
import re
from importlib.resources import files
from pathlib import Path

from ._rules import translate

# A longer file is no key, even with a chain of certificates.
KEY_BYTES_MAX = 64 << 10
# As much is read of a file that neither its name nor its first line marks as PEM.
HEAD_BYTES = 1024
# How the keys of PuTTY and age begin.
KEY_STARTS = ("PuTTY-User-Key-File-", "AGE-SECRET-KEY-1")
FIRST_LINE = re.compile(r"^[ \t]*([^#\s].*)", re.MULTILINE)
PEM_HEADER = re.compile(r"^[ \t]*----.*BEGIN .*PRIVATE KEY", re.MULTILINE)
SERVICE_ACCOUNT = re.compile(r'"private_key":\s*"-----BEGIN ')

_LINES = files(__package__).joinpath("credentials.txt").read_text().splitlines()
# Each pattern matches the end of a path, and tells whether the file is public. The first match decides.
_RULES = [
    (re.compile(f"/{translate(line.removeprefix('!').removeprefix('**/'), False)}\\Z", re.DOTALL), line[0] == "!")
    for line in reversed(_LINES)
    if line and not line.startswith("#")
]
# Most files match no rule, which one search shows.
_ANY_RULE = re.compile("/(?:" + "|".join(pattern.pattern[1:] for pattern, _ in _RULES) + ")", re.DOTALL)


def _verdict(path: str) -> bool | None:
    if not _ANY_RULE.search(f"/{path}"):
        return None
    return next(is_public for pattern, is_public in _RULES if pattern.search(f"/{path}"))


def is_listed(path: str) -> bool:
    """Whether the list has a file as a credential. `path` has slashes."""
    return _verdict(path) is False


def is_public(path: str) -> bool:
    """Whether the list has a file as a template, a public key or a certificate."""
    return _verdict(path) is True


def is_private_key(path: Path, size_bytes: int) -> bool:
    """Whether a file is a private key. Code or prose that quotes one is not."""
    if not 0 < size_bytes <= KEY_BYTES_MAX:
        return False

    with open(path, "rb", buffering=0) as file:
        content = file.read(HEAD_BYTES)
        head = _decoded(content)
        first = found[1] if (found := FIRST_LINE.search(head)) else ""
        if first.startswith(KEY_STARTS):
            return True
        if first.startswith("{"):
            return bool(SERVICE_ACCOUNT.search(head))
        if not first.startswith("----") and path.suffix not in (".pem", ".key"):
            return False

        # The key may follow its certificates.
        return bool(PEM_HEADER.search(_decoded(content + file.read(KEY_BYTES_MAX))))


def _decoded(content: bytes) -> str:
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16", "replace")
    # The headers are ASCII.
    return content.removeprefix(codecs.BOM_UTF8).decode("latin-1")
