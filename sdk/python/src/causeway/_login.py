"""Logs in, and saves the login where the CLI keeps its own."""

import getpass
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from ._http import Connection, contexts_file, read_contexts
from ._nodes import LOOPBACK
from .errors import CausewayError
from .models import Json


def new_token(connection: Connection, user: str | None, password: str | None) -> str:
    """Opens a session with a password or, without a user, with single sign-on."""
    url = connection.http.base_url
    with closing(connection.http):
        if url.scheme != "https" and url.host not in LOOPBACK:
            raise CausewayError(f"refusing to log in to {url} without TLS: use https://")
        # This checks the address and the certificate before the user types a secret.
        connection.call("GET", "/v1/login-methods")
        if user is None:
            return _with_device(connection)

        body = {"user": user, "password": getpass.getpass() if password is None else password, "cookie": False}
        return str(connection.call("POST", "/v1/sessions", json=body)["token"])


def _with_device(connection: Connection) -> str:
    login = connection.call("POST", "/v1/sso/device")
    page = login.get("verification_uri_complete") or login["verification_uri"]
    print(f"To log in, open {page!r} and enter or confirm the code {login['user_code']!r}", file=sys.stderr)

    answer, deadline = login, time.monotonic() + login["expires_in_s"]
    while "token" not in answer:
        time.sleep(max(answer["interval_s"], 1))
        if time.monotonic() > deadline:
            raise CausewayError("the login was not approved in time")
        answer = connection.call("POST", "/v1/sso/device:poll", json={"handle": login["handle"]})
    return str(answer["token"])


def save_login(connection: Connection, method: str, project: str | None) -> str | None:
    """Makes the connection's login the current context. Returns its project, by default the one that it had."""
    identity = connection.call("GET", "/v1/whoami")
    name = identity["principal"]
    with _changed_contexts() as saved:
        project = project or saved["contexts"].get(name, {}).get("project")
        saved["current"] = name
        saved["contexts"][name] = {
            "address": str(connection.http.base_url).rstrip("/"),
            "region": name.rpartition("@")[2],
            "user": identity["user"],
            "method": method,
            "ca_file": connection.ca_file and os.path.abspath(connection.ca_file),
            "project": project,
            "token": connection.token,
            "expires_at": identity.get("expires_at"),
        }
    return project


def forget_login(token: str) -> None:
    """Removes a token from the contexts that have it."""
    if not any(context.get("token") == token for context in read_contexts().get("contexts", {}).values()):
        return
    with _changed_contexts() as saved:
        for context in saved["contexts"].values():
            if context.get("token") == token:
                context.update(token=None, expires_at=None)


@contextmanager
def _changed_contexts() -> Iterator[Json]:
    """Yields the file's content, and replaces the file with the result. Only its owner can read it."""
    path = contexts_file().resolve()
    try:
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        with _locked(path.with_suffix(".lock")):
            saved = {"contexts": {}, **read_contexts()}
            yield saved
            with tempfile.NamedTemporaryFile(dir=path.parent, delete=False) as draft:
                draft.write(_toml(saved).encode())
            os.replace(draft.name, path)
    except OSError as error:
        raise CausewayError(f"cannot save the login in {path}: {error}") from error


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Takes the lock that the CLI takes."""
    with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "rb") as file:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(file.fileno(), msvcrt.LK_LOCK, 1)
        else:
            import fcntl

            fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _toml(saved: Json) -> str:
    """Every value in the file is text, and a JSON string is a TOML string."""

    def quoted(text: str) -> str:
        return json.dumps(text, ensure_ascii=False)

    lines = [f"current = {quoted(saved['current'])}"] if saved.get("current") else []
    for name, context in saved["contexts"].items():
        lines += ["", f"[contexts.{quoted(name)}]"]
        lines += [f"{key} = {quoted(value)}" for key, value in context.items() if value is not None]
    return "\n".join(lines) + "\n"
