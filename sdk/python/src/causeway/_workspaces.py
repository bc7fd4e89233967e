"""A project's workspaces."""

import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

from ._http import Connection
from .errors import ApiError, CausewayError, WaitTimeout
from .models import Json, Workspace

POLL_SECONDS = 0.3
DELETE_SECONDS = 30.0


class Workspaces:
    """The calls of `Client.workspaces`. Iterating over it yields the project's workspaces.

    `spec` has the keywords `gpus`, `cpu`, `memory`, `storage`, `image`, `max_runtime`, `env` and `secrets`, written as
    in a task document, and `idle_after_s`, which is 0 for never. Enter a workspace with `Client.exec` or `forward`.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def __iter__(self) -> Iterator[Workspace]:
        params: Json = {}
        while True:
            page = self._connection.call("GET", "/v1/workspaces", params=params)
            yield from map(Workspace.parse, page["items"])
            if not page.get("next_page_token"):
                return
            params = {"page_token": page["next_page_token"]}

    def create(
        self,
        name: str,
        size_gib: float | None = None,
        *,
        region: str | None = None,
        pool: str | None = None,
        wait: bool = True,
        timeout: float | None = None,
        **spec: Any,
    ) -> Workspace:
        """Creates a workspace and its home volume, which is charged until it is deleted, and starts it."""
        size_bytes = None if size_gib is None else round(size_gib * (1 << 30))
        body = {"name": name, "size_bytes": size_bytes, "region": region, "pool": pool, "spec": _spec(spec)}
        created = Workspace.parse(self._connection.call("POST", "/v1/workspaces", json=body))
        return self._running(created, timeout) if wait else created

    def get(self, name: str) -> Workspace:
        return Workspace.parse(self._connection.call("GET", _path(name)))

    def update(self, name: str, **spec: Any) -> Workspace:
        """Changes a stopped workspace, or the idle time of any. `None` restores a default."""
        body = _spec({**self.get(name).spec, **spec})
        return Workspace.parse(self._connection.call("PUT", _path(name) + "/spec", json=body))

    def start(self, name: str, *, chips: bool = True, wait: bool = True, timeout: float | None = None) -> Workspace:
        """Starts a stopped workspace, or postpones the stop of an idle one."""
        response = self._connection.call("POST", _path(name) + "/start", json={"without_chips": not chips})
        started = Workspace.parse(response)
        return self._running(started, timeout) if wait else started

    def stop(self, name: str, *, timeout: float | None = None) -> Workspace:
        """Stops a workspace, and waits for that. Its files are kept."""
        return self._after("stopping", Workspace.parse(self._connection.call("POST", _path(name) + "/stop")), timeout)

    def delete(self, name: str) -> None:
        """Stops and deletes a workspace, its home volume and the files in it."""
        self.stop(name)
        deadline = time.monotonic() + DELETE_SECONDS
        while True:
            try:
                with self._connection.open("DELETE", _path(name)):
                    return
            except ApiError as error:
                # The volume's region refuses while it has the lease of the run that has just ended.
                if not error.problem.get("retryable") or time.monotonic() > deadline:
                    raise
                time.sleep(1)

    def _running(self, workspace: Workspace, timeout: float | None) -> Workspace:
        workspace = self._after("starting", workspace, timeout)
        if workspace.state != "running":
            why = workspace.detail or "it was stopped"
            raise CausewayError(f"workspace {workspace.name} did not start, and its volume is kept: {why}")
        return workspace

    def _after(self, state: str, workspace: Workspace, timeout: float | None) -> Workspace:
        began = time.monotonic()
        while workspace.state == state:
            if timeout is not None and time.monotonic() - began > timeout:
                raise WaitTimeout(f"workspace {workspace.name} is still {state} after {timeout} s")
            time.sleep(POLL_SECONDS)
            workspace = self.get(workspace.name)
        return workspace


def _path(name: str) -> str:
    return "/v1/workspaces/" + quote(name, safe="")


def _spec(spec: Json) -> Json:
    given = {key: value for key, value in spec.items() if value is not None}
    return given | {key: str(given[key]) for key in ("cpu", "gpus") if key in given}
