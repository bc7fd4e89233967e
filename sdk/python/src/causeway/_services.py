"""A project's services."""

import os
import time
import warnings
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote

from ._http import Connection
from ._inputs import Inputs
from ._quotes import Confirm, check_residency, start_quoted
from ._spending import Estimate, estimate
from .errors import ServiceFailed, WaitTimeout
from .models import Json, Service, ServiceKey, ServiceUsage

POLL_SECONDS = 0.5


class Services:
    """The calls of `Client.services`. Iterating over it yields the project's services.

    A service is given as `NAME` or `service:NAME`.
    """

    def __init__(self, connection: Connection, read: Callable[[Any], tuple[str, Path]]) -> None:
        self._connection = connection
        self._read = read

    def __iter__(self) -> Iterator[Service]:
        return map(Service.parse, self._items("/v1/services"))

    def _items(self, path: str, **params: Any) -> Iterator[Json]:
        while True:
            page = self._connection.call("GET", path, params=params)
            yield from page["items"]
            if not page.get("next_page_token"):
                return
            params["page_token"] = page["next_page_token"]

    @property
    def base_url(self) -> str:
        """The `base_url` for OpenAI's client."""
        return str(self._connection.http.base_url).rstrip("/") + "/openai/v1"

    def up(
        self,
        document: Mapping[str, Any] | str | os.PathLike[str],
        *,
        follow_links: bool = False,
        confirm: Confirm | None = None,
    ) -> Service:
        """Uploads the local inputs, and creates or updates the service. It is charged until `down`."""
        resolved = self._resolved(document, follow_links, upload=True)
        path = _path(resolved["name"])
        stored = start_quoted(self._connection, path, resolved, confirm, method="PUT", quote_route="/v1/services:quote")
        return _changed(stored)

    def estimate(self, document: Mapping[str, Any] | str | os.PathLike[str], *, follow_links: bool = False) -> Estimate:
        """Returns what `up` would cost each day, at the most replicas. Nothing is uploaded."""
        return estimate(self._connection, "services", self._resolved(document, follow_links, upload=False))

    def _resolved(self, document: Any, follow_links: bool, *, upload: bool) -> Json:
        text, base = self._read(document)
        parsed = self._connection.call("POST", "/v1/services:parse", json={"text": text})
        with Inputs(self._connection, base, follow_links) as inputs:
            task = inputs.resolve(parsed["document"])
            if upload and inputs.has_uploads():
                check_residency(self._connection, task)
                inputs.upload()
        return task | {"service": parsed["service"]}

    def get(self, name: str) -> Service:
        """Returns a service's current status."""
        return Service.parse(self._connection.call("GET", _path(name)))

    def url(self, name: str) -> str:
        """Returns the address at which a service is called with one of its keys."""
        raw = self.get(name).raw
        return str(raw.get("url") or self.base_url.removesuffix("/openai/v1") + raw.get("path", "/openai/v1"))

    def wait(self, service: Service | str, *, timeout: float | None = None) -> Service:
        """Waits until all wanted replicas are ready and of the service's version. Raises `ServiceFailed` if none will."""
        began = time.monotonic()
        first = self.get(service) if isinstance(service, str) else service
        while True:
            now = self.get(first.name)
            if now.version != first.version or now.state in ("failed", "stopping"):
                raise ServiceFailed(f"service {now.name}: {now.detail or 'it was changed meanwhile'}")
            if now.state in ("ready", "idle"):
                return now
            if timeout is not None and time.monotonic() - began >= timeout:
                raise WaitTimeout(f"service {now.name} is still {now.state} after {timeout} s")
            time.sleep(POLL_SECONDS)

    def scale(self, name: str, min_replicas: int, max_replicas: int | None = None) -> Service:
        """Sets the number of replicas, or the range within which the load decides, until the next `up`."""
        body = {"min_replicas": min_replicas, "max_replicas": min_replicas if max_replicas is None else max_replicas}
        return Service.parse(self._connection.call("POST", _path(name) + "/scale", json=body))

    def restart(self, name: str) -> Service:
        """Replaces all replicas by a rolling update, with the current secrets and image."""
        # The request may be repeated, and must not restart twice.
        body = {"version": self.get(name).version}
        return _changed(self._connection.call("POST", _path(name) + "/restart", json=body))

    def rollback(self, name: str, *, version: int | None = None) -> Service:
        """Returns to `version`, by default the one that served before the current one."""
        # The request may be repeated, and must not go back twice.
        body = {"version": self.get(name).raw.get("previous_version") if version is None else version}
        return Service.parse(self._connection.call("POST", _path(name) + "/rollback", json=body))

    def down(self, name: str) -> Service:
        """Lets the replicas finish their requests, and removes the service with its keys. Returns at once."""
        return Service.parse(self._connection.call("DELETE", _path(name)))

    def create_key(
        self,
        name: str,
        key: str,
        *,
        requests_per_minute: int | None = None,
        tokens_per_minute: int | None = None,
        tokens_per_day: int | None = None,
        expires_in_s: int | None = None,
    ) -> str:
        """Creates a key that can call only this service, and returns its secret, which cannot be read again."""
        limits = {
            "requests_per_minute": requests_per_minute,
            "tokens_per_minute": tokens_per_minute,
            "tokens_per_day": tokens_per_day,
        }
        body: Json = {"name": key, "limits": limits}
        if expires_in_s is not None:
            body["expires_in_s"] = expires_in_s
        return str(self._connection.call("POST", _path(name) + "/keys", json=body)["secret"])

    def list_keys(self, name: str) -> list[ServiceKey]:
        """Returns a service's keys, without their secrets."""
        return [ServiceKey.parse(raw) for raw in self._items(_path(name) + "/keys")]

    def revoke_key(self, name: str, key: str) -> None:
        """Revokes a key, and ends its open streams."""
        with self._connection.open("DELETE", f"{_path(name)}/keys/{quote(key, safe='')}"):
            pass

    def usage(self, name: str, *, days: int = 31) -> list[ServiceUsage]:
        """Returns what each key and user has used, by UTC day."""
        return [ServiceUsage.parse(raw) for raw in self._items(_path(name) + "/usage", days=days, limit=1000)]


def _changed(raw: Json) -> Service:
    for warning in raw.get("warnings", []):
        warnings.warn(warning, stacklevel=3)
    return Service.parse(raw)


def _path(name: str) -> str:
    return "/v1/services/" + quote(name.removeprefix("service:"), safe="")
