"""Finds the node and the credential, and makes requests with retries."""

import json
import logging
import os
import ssl
import time
import tomllib
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx

from ._nodes import LOOPBACK, STANDBY_HEADER, Nodes
from ._proxy import Transport
from .errors import ApiError, CausewayError, Unreachable
from .models import Json

RETRY_SECONDS = 30.0
# With a standby, a read that is silent for this long is tried again. Streams have heartbeats, and long polls end sooner.
SILENCE = httpx.Timeout(40, connect=10)


def _url(address: str) -> httpx.URL:
    if "://" in address:
        return httpx.URL(address.rstrip("/"))
    plain = httpx.URL(f"http://{address}")
    return plain if plain.host in LOOPBACK else httpx.URL(f"https://{address}")


def contexts_file() -> Path:
    """Where the CLI and the SDK save logins."""
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "causeway/contexts.toml"


def read_contexts() -> Json:
    """The saved logins. Empty if there are none."""
    try:
        return tomllib.loads(contexts_file().read_text(encoding="utf-8-sig"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        raise CausewayError(f"cannot read the saved logins in {contexts_file()}: {error}") from error


def _saved_login(address: str | None) -> Json:
    """The context of `causeway login` for `address`, or else the selected one. Empty if there is none."""
    saved = read_contexts()
    contexts: dict[str, Json] = saved.get("contexts", {})
    selected = contexts.get(os.environ.get("CAUSEWAY_CONTEXT") or saved.get("current", ""), {})
    if address is None:
        return selected
    # A saved token goes only to the address for which it was saved.
    return next((one for one in [selected, *contexts.values()] if one and _url(one["address"]) == _url(address)), {})


class Outage:
    """Paces the attempts to reach a node that is down."""

    def __init__(self) -> None:
        self._began: float | None = None

    def pause(self, error: CausewayError) -> float:
        """The seconds until the next attempt. Raises `error` if waiting cannot help."""
        # 502 and 504 come from a proxy in front of the node.
        if not (
            isinstance(error, Unreachable) or (isinstance(error, ApiError) and error.status in (429, 502, 503, 504))
        ):
            raise error
        if self._began is None:
            self._began = time.monotonic()
            logging.getLogger("causeway").warning("%s; this call waits for the node", error)
        return min(0.3 + (time.monotonic() - self._began) / 10, 5.0)


class Connection:
    """An authenticated connection to one node, and to its standby."""

    def __init__(
        self, address: str | None, token: str | None, project: str | None, ca_file: str | None, *, logs_in: bool = False
    ) -> None:
        """With `logs_in`, it sends no token."""
        address = address or os.environ.get("CAUSEWAY_ADDR") or None
        token = None if logs_in else token or os.environ.get("CAUSEWAY_TOKEN")
        login = {} if token else _saved_login(address)
        address = address or login.get("address")
        self.token: str = "" if logs_in else (token or login.get("token", "")).strip()
        if not address or not (self.token or logs_in):
            advice = "call Client.login with an address, run `causeway login`, or set CAUSEWAY_ADDR and CAUSEWAY_TOKEN"
            raise CausewayError(f"no node or no token: {advice}")
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if project := project or os.environ.get("CAUSEWAY_PROJECT") or login.get("project"):
            headers["X-Project"] = project
        self.ca_file = ca_file or os.environ.get("CAUSEWAY_CA_FILE") or login.get("ca_file")
        url = _url(address)
        self.has_responded = False
        self.nodes = Nodes(url)
        self.http = httpx.Client(
            base_url=url,
            headers=headers,
            transport=Transport(ssl.create_default_context(cafile=self.ca_file)),
            timeout=httpx.Timeout(120, connect=10),
            trust_env=False,
        )

    @contextmanager
    def open(self, method: str, path: str, **options: Any) -> Iterator[httpx.Response]:
        """Yields a successful response with an unread body. The request must be safe to repeat."""
        deadline = time.monotonic() + RETRY_SECONDS
        try:
            while (response := self._send(method, path, deadline, options)).is_error:
                is_json = "json" in response.headers.get("content-type", "")
                body = response.read()
                problem: Json = json.loads(body) if is_json else {}
                delay = problem.get("retry_after_s")
                if response.status_code not in (429, 503) or delay is None or time.monotonic() + delay > deadline:
                    raise ApiError(response.status_code, problem)
                time.sleep(0.2 if STANDBY_HEADER in response.headers and self.nodes.urls else delay)
            self.has_responded = True
            try:
                yield response
            finally:
                response.close()
        except httpx.TransportError as error:
            self.nodes.lost()
            raise Unreachable(f"the connection to {self.http.base_url} failed: {error}") from error

    def _send(self, method: str, path: str, deadline: float, options: Mapping[str, Any]) -> httpx.Response:
        """Sends a request to the active node."""
        url = self.nodes.active(self.http, deadline)
        if self.nodes.urls and method == "GET":
            options = {"timeout": SILENCE, **options}
        target = path if url == self.nodes.selected else url + path
        response = self.http.send(self.http.build_request(method, target, **options), stream=True)
        self.nodes.learn(url, response)
        if STANDBY_HEADER in response.headers:
            self.nodes.lost()
        return response

    def call(self, method: str, path: str, **options: Any) -> Json:
        """Returns the JSON response. Tries again, a few times, if the connection fails."""
        delays = [2.0, 1.0, 0.5]
        if method == "POST":
            # Every route that is not safe to repeat takes a key.
            options["headers"] = {"Idempotency-Key": uuid.uuid4().hex, **options.get("headers", {})}
        while True:
            try:
                with self.open(method, path, **options) as response:
                    result: Json = json.loads(response.read() or "{}")
                    return result
            except Unreachable:
                if not delays:
                    raise
                time.sleep(delays.pop())

    def call_when_ready(self, method: str, path: str, **options: Any) -> Json:
        """Like `call`, and waits while the node fetches files from another region."""
        while True:
            try:
                return self.call(method, path, **options)
            except ApiError as error:
                if error.reason != "busy":
                    raise
                time.sleep(1)

    def remove(self, path: str, **flags: bool) -> Json:
        """Deletes an object, and waits while a cascade ends its dependants."""
        while True:
            try:
                return self.call("DELETE", path, params={name: True for name, is_set in flags.items() if is_set})
            except ApiError as error:
                if not flags.get("cascade") or error.problem.get("code") != "busy":
                    raise
                time.sleep(1)

    def download(self, digest: str) -> Iterator[bytes]:
        """Yields an artifact, and resumes after a broken connection. The caller reports its receipt."""
        offset, outage = 0, Outage()
        while True:
            try:
                headers = {"Prefer": "explicit-receipt"} | ({"Range": f"bytes={offset}-"} if offset else {})
                with self.open("GET", f"/v1/artifacts/{digest}", headers=headers) as response:
                    for chunk in response.iter_bytes():
                        offset += len(chunk)
                        yield chunk
                    return
            except Unreachable as error:
                time.sleep(outage.pause(error))

    def events(self, path: str, params: Mapping[str, Any], after: str | None) -> Iterator[tuple[str, Json]]:
        """Yields the kind and data of server-sent events, and resumes however long the node is down."""
        headers = {"Accept": "text/event-stream", **({"Last-Event-ID": after} if after else {})}
        outage = Outage()
        while True:
            try:
                with self.open("GET", path, params=params, headers=headers) as response:
                    fields: dict[str, str] = {}
                    for line in response.iter_lines():
                        if line:
                            name, _, value = line.partition(":")
                            fields[name] = value.removeprefix(" ")
                            continue
                        if "data" in fields:
                            yield fields.get("event", "message"), json.loads(fields["data"])
                        if "id" in fields:
                            headers["Last-Event-ID"] = fields["id"]
                        fields, outage = {}, Outage()
                        self.nodes.refresh(self.http)
                time.sleep(0.5)
            except CausewayError as error:
                time.sleep(outage.pause(error))
