"""A client of one node's HTTP API, and readings that can be repeated after a restore."""

import http.client
import json
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from shell import CommandFailure

# Reads the effect of a change. It returns None for an object that does not exist.
Reading = Callable[[], Any]

TIMEOUT_S = 60


class ApiFailure(CommandFailure):
    """The node refused a request. The status is 0 if it did not respond."""

    def __init__(self, request: str, status: int, detail: str) -> None:
        super().__init__(f"{request} returned {status}: {detail[:600]}")
        self.status = status
        self.detail = detail


@dataclass(frozen=True)
class Write:
    method: str
    path: str
    # The response's header `Causeway-Escrow`.
    escrow: str | None


@dataclass(frozen=True)
class Api:
    """Paths are relative to /v1. A request's body is its one positional argument, or else its keyword arguments."""

    port: int
    token: str | None = None
    project: str | None = None
    revision: int | None = None
    # The writes that succeeded. All clients that are derived from this one share the list.
    writes: list[Write] = field(default_factory=list)

    def in_project(self, project: str) -> "Api":
        return replace(self, project=project)

    def with_token(self, token: str | None) -> "Api":
        return replace(self, token=token)

    def if_revision(self, revision: int) -> "Api":
        return replace(self, revision=revision)

    def request(self, method: str, path: str, body: Any = None) -> Any:
        headers = {}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        if self.project:
            headers["X-Project"] = self.project
        if self.revision:
            headers["If-Match"] = f'"{self.revision}"'
        if isinstance(body, bytes):
            headers["Content-Type"] = "application/octet-stream"
        elif body is not None:
            headers["Content-Type"] = "application/json"
            body = json.dumps(body).encode()

        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)
        try:
            connection.request(method, f"/v1{path}", body, headers)
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise ApiFailure(f"{method} {path}", 0, str(error)) from error
        finally:
            connection.close()

        if response.status >= 300:
            raise ApiFailure(f"{method} {path}", response.status, detail_of(content))
        if method != "GET":
            self.writes.append(Write(method, path.partition("?")[0], response.getheader("Causeway-Escrow")))
        if content and "json" in response.getheader("Content-Type", ""):
            return json.loads(content)
        return content.decode(errors="replace")

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def post(self, path: str, body: Any = None, /, **fields: Any) -> Any:
        return self.request("POST", path, fields if body is None else body)

    def put(self, path: str, body: Any = None, /, **fields: Any) -> Any:
        return self.request("PUT", path, fields if body is None else body)

    def patch(self, path: str, /, **fields: Any) -> Any:
        return self.request("PATCH", path, fields)

    def delete(self, path: str) -> Any:
        return self.request("DELETE", path)

    def items(self, path: str, /, **wanted: Any) -> list[Any]:
        """The items on all pages of a list whose fields have the wanted values."""
        page = self.get(path)
        found = list(page["items"])
        while token := page.get("next_page_token"):
            page = self.get(f"{path}{'&' if '?' in path else '?'}limit=1000&page_token={token}")
            found += page["items"]
        return [item for item in found if all(item.get(name) == value for name, value in wanted.items())]

    def reading(self, path: str, *fields: str) -> Reading:
        """Reads these fields of an object, or else all of it."""
        return unless_missing(lambda: select(self.get(path), fields))

    def list_reading(self, path: str, /, *fields: str, **wanted: Any) -> Reading:
        """Reads these fields of the wanted items of a list, in a fixed order."""
        return unless_missing(lambda: sorted((select(item, fields) for item in self.items(path, **wanted)), key=repr))

    def accepts(self, token: str) -> Reading:
        """Reads the rights that a token has, or False if it is invalid."""

        def read() -> Any:
            try:
                return self.with_token(token).get("/whoami")["rights"]
            except ApiFailure as error:
                if error.status != 401:
                    raise
                return False

        return read


def detail_of(problem: bytes) -> str:
    try:
        return str(json.loads(problem)["detail"])
    except (ValueError, KeyError):
        return problem.decode(errors="replace")


def select(document: Any, fields: tuple[str, ...]) -> Any:
    """A dot in a field's name selects a nested field."""
    if not fields:
        return document

    selected = {}
    for name in fields:
        value = document
        for part in name.split("."):
            value = value and value.get(part)
        selected[name] = value
    return selected


def unless_missing(reading: Reading) -> Reading:
    def read() -> Any:
        try:
            return reading()
        except ApiFailure as error:
            if error.status not in (404, 410):
                raise
            return None

    return read


def together(*readings: Reading) -> Reading:
    return lambda: [reading() for reading in readings]
