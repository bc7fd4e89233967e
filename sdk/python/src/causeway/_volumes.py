"""A project's lasting volumes."""

from collections.abc import Iterator
from urllib.parse import quote

from ._http import Connection
from .models import Json, Volume


class Volumes:
    """The calls of `Client.volumes`. Iterating over it yields the project's volumes."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def __iter__(self) -> Iterator[Volume]:
        params: Json = {}
        while True:
            page = self._connection.call("GET", "/v1/volumes", params=params)
            yield from map(Volume.parse, page["items"])
            if not page.get("next_page_token"):
                return
            params = {"page_token": page["next_page_token"]}

    def create(
        self,
        name: str,
        size_gib: float,
        *,
        region: str | None = None,
        pool: str | None = None,
        host: str | None = None,
        dry_run: bool = False,
    ) -> Volume:
        """Creates a volume, which is charged until it is deleted. `dry_run` only returns its place and price."""
        body = {"name": name, "size_bytes": _bytes(size_gib), "region": region, "pool": pool, "host": host}
        return Volume.parse(self._connection.call("POST", "/v1/volumes", json=body, params={"dry_run": dry_run}))

    def get(self, name: str) -> Volume:
        """Asks a volume's region for its state and use."""
        return Volume.parse(self._connection.call("GET", _path(name)))

    def resize(self, name: str, size_gib: float) -> Volume:
        """Grows a volume, which then has its pool's current price."""
        return Volume.parse(self._connection.call("PATCH", _path(name), json={"size_bytes": _bytes(size_gib)}))

    def delete(self, name: str) -> None:
        """Deletes a volume and its files. Raises `ApiError` while a run uses it."""
        with self._connection.open("DELETE", _path(name)):
            pass


def _path(name: str) -> str:
    return "/v1/volumes/" + quote(name, safe="")


def _bytes(size_gib: float) -> int:
    return round(size_gib * (1 << 30))
