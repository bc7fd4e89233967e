"""A project's workspaces."""

import json
import os
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

from ._http import Connection
from ._inputs import Inputs
from ._quotes import Confirm, check_residency, start_quoted
from ._spending import Estimate, estimate
from .errors import ApiError, CausewayError, WaitTimeout
from .models import Json, Workspace

POLL_SECONDS = 0.3
DELETE_SECONDS = 30.0
RESOURCES = ("gpus", "cpu", "memory", "storage")
CHIPS = ("gpus", "chips", "accelerators", "compute")
# The fields that can name files on this machine.
LOCAL = ("workdir", "inputs", "environment")


class Workspaces:
    """The calls of `Client.workspaces`. Iterating over it yields the project's workspaces.

    `spec` has the fields of a task document as keywords, such as `image`, `workdir`, `inputs`, `environment`, `volumes`,
    `secrets` and `placement`; `gpus`, `cpu`, `memory` and `storage` stand for its `resources`. Local paths are relative
    to the current folder. `idle_after_s` is 0 for never. Enter a workspace with `Client.exec` or `forward`.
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
        follow_links: bool = False,
        confirm: Confirm | None = None,
        **spec: Any,
    ) -> Workspace:
        """Creates a workspace and its home volume, which is charged until it is deleted, and starts it."""
        size_bytes = None if size_gib is None else round(size_gib * (1 << 30))
        idle = {"idle_after_s": spec.pop("idle_after_s", None)}
        body = {"name": name, "size_bytes": size_bytes, "region": region, "pool": pool, "spec": idle}
        body["document"] = self._uploaded(_changed({}, spec), follow_links)
        created = Workspace.parse(start_quoted(self._connection, "/v1/workspaces", body, confirm))
        return self._running(created, timeout) if wait else created

    def estimate(
        self,
        name: str,
        size_gib: float | None = None,
        *,
        region: str | None = None,
        pool: str | None = None,
        **spec: Any,
    ) -> Estimate:
        """Returns what `create` would cost: one start up to its time limit, and the home each day."""
        size_bytes = None if size_gib is None else round(size_gib * (1 << 30))
        fields = {key: value for key, value in spec.items() if key not in (*LOCAL, "idle_after_s")}
        body = {"name": name, "size_bytes": size_bytes, "region": region, "pool": pool}
        return estimate(self._connection, "workspaces", body | {"document": _changed({}, fields)})

    def get(self, name: str) -> Workspace:
        return Workspace.parse(self._connection.call("GET", _path(name)))

    def update(self, name: str, *, follow_links: bool = False, **spec: Any) -> Workspace:
        """Changes a stopped workspace. A running one takes a new idle time or a higher `max_runtime`.

        Each keyword replaces its field, and `None` restores the default.
        """
        workspace = self.get(name)
        fields = {key: value for key, value in spec.items() if key != "idle_after_s"}
        if fields:
            document = _changed(workspace.document, fields)
            if any(field in fields for field in LOCAL):
                document = self._uploaded(document, follow_links)
            workspace = Workspace.parse(self._connection.call("PUT", _path(name) + "/document", json=document))
        if "idle_after_s" in spec:
            body = {**workspace.spec, "idle_after_s": spec["idle_after_s"]}
            workspace = Workspace.parse(self._connection.call("PUT", _path(name) + "/spec", json=body))
        return workspace

    def extend(self, name: str, seconds: float, *, confirm: Confirm | None = None) -> Workspace:
        """Gives a running workspace more time.

        If its provider cannot extend the run, it starts again at its limit, and `restarts_for_s` says for how long.
        """
        body = {"by_s": round(seconds)}
        return Workspace.parse(start_quoted(self._connection, _path(name) + "/extend", body, confirm))

    def start(
        self,
        name: str,
        *,
        chips: bool = True,
        wait: bool = True,
        timeout: float | None = None,
        confirm: Confirm | None = None,
    ) -> Workspace:
        """Starts a stopped workspace, or postpones the stop of an idle one."""
        response = start_quoted(self._connection, _path(name) + "/start", {"without_chips": not chips}, confirm)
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

    def _uploaded(self, document: Json, follow_links: bool) -> Json:
        """Uploads the local files of a document as a task's, and returns it with their digests."""
        if not any(field in document for field in LOCAL):
            return document
        text = json.dumps({**document, "name": "workspace", "command": ["sh"]}, default=os.fspath, ensure_ascii=False)
        parsed = self._connection.call("POST", "/v1/tasks:validate", json={"text": text})
        if not parsed.get("document"):
            raise ApiError(422, {"code": "invalid", "reason": "invalid_task", "detail": parsed["errors"][0]["message"]})

        with Inputs(self._connection, Path(), follow_links) as inputs:
            resolved = inputs.resolve(parsed["document"])
            if inputs.has_uploads():
                check_residency(self._connection, resolved)
                inputs.upload()
        return _given({**document, **{field: resolved.get(field) for field in LOCAL}})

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


def _given(fields: Mapping[str, Any]) -> Json:
    return {key: value for key, value in fields.items() if value is not None}


def _changed(document: Json, fields: Json) -> Json:
    """A document with `fields` in place of its own."""
    resources = dict(fields.get("resources", document.get("resources")) or {})
    if "gpus" in fields:
        resources = {key: value for key, value in resources.items() if key not in CHIPS}
    resources |= {key: fields[key] for key in RESOURCES if key in fields}
    changed = {**document, **{key: value for key, value in fields.items() if key not in RESOURCES}}

    # An uploaded workdir, and the files of an environment, are among the stored inputs.
    stored = document.get("inputs", [])
    inputs = changed.get("inputs") or []
    inputs = list(inputs) if isinstance(inputs, list | tuple) else [inputs]
    if "inputs" in fields:
        inputs += [one for one in stored if _is_workdir(one) or _place(one).startswith(".causeway")]
    if "workdir" in fields:
        inputs = [one for one in inputs if not _is_workdir(one)]
    return _given({**changed, "inputs": inputs or None, "resources": _given(resources) or None})


def _place(source: object) -> str:
    return str(source.get("path", "")) if isinstance(source, Mapping) else ""


def _is_workdir(source: object) -> bool:
    return isinstance(source, Mapping) and _place(source) == "." and bool(source.get("folder"))
