"""A project's lasting volumes."""

import time
from collections.abc import Iterator, Sequence
from urllib.parse import quote

from ._http import Connection
from ._spending import Estimate, estimate
from .errors import CausewayError
from .models import Dataset, Json, Volume

POLL_SECONDS = 0.5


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

    def estimate(self, name: str, size_gib: float, *, region: str | None = None, pool: str | None = None) -> Estimate:
        """Returns what `create` would cost each day with its automatic snapshots, and whether the limits allow it."""
        body = {"name": name, "size_bytes": _bytes(size_gib), "region": region, "pool": pool}
        return estimate(self._connection, "volumes", body)

    def get(self, name: str) -> Volume:
        """Asks a volume's region for its state and use."""
        return Volume.parse(self._connection.call("GET", _path(name)))

    def resize(self, name: str, size_gib: float) -> Volume:
        """Grows a volume, which then has its pool's current price."""
        return Volume.parse(self._connection.call("PATCH", _path(name), json={"size_bytes": _bytes(size_gib)}))

    def delete(self, name: str, *, cascade: bool = False) -> None:
        """Deletes a volume, its files and its automatic snapshots.

        Raises `ApiError` while something needs it, unless `cascade` ends that.
        """
        self._connection.remove(_path(name), cascade=cascade)

    def snapshots(self, name: str) -> list[Dataset]:
        """Lists a volume's snapshots, oldest first. `Client.delete_dataset` deletes one."""
        return list(map(Dataset.parse, self._connection.call("GET", _path(name) + "/snapshots")["snapshots"]))

    def snapshot(self, name: str) -> Dataset:
        """Takes a snapshot that no schedule deletes, and waits for it."""
        self._follow(name, self._connection.call("POST", _path(name) + "/snapshots"))
        return self.snapshots(name)[-1]

    def estimate_snapshots(self, name: str) -> Json:
        """Returns the most that a volume's automatic snapshots cost at today's prices."""
        return self._connection.call("POST", _path(name) + "/snapshots:estimate", json={"automatic": True})

    def configure_snapshots(
        self,
        name: str,
        *,
        automatic: bool = False,
        every_s: int | None = None,
        keep: int | None = None,
        copies: int | None = None,
        residency: str | Sequence[str] | None = None,
        classification: str | None = None,
        image: str | None = None,
    ) -> None:
        """Changes the given settings of a volume's snapshots.

        `every_s` replaces the automatic ones by a schedule, and 0 turns them off. `automatic` returns to them, and
        confirms the price of `estimate_snapshots`.
        """
        schedule = {"automatic": automatic, "every_s": every_s, "keep": keep, "copies": copies, "image": image}
        areas = [residency] if isinstance(residency, str) else residency
        body = {**schedule, "residency": areas, "classification": classification}
        self._connection.call("PATCH", _path(name) + "/snapshot-settings", json=body)

    def move(
        self,
        name: str,
        *,
        region: str | None = None,
        pool: str | None = None,
        host: str | None = None,
        snapshot: int | None = None,
    ) -> Volume:
        """Moves a volume that no task uses, and waits. With `snapshot`, that version replaces all its files."""
        body = {"region": region, "pool": pool, "host": host, "snapshot": snapshot}
        self._follow(name, self._connection.call("POST", _path(name) + "/move", json=body))
        return self.get(name)

    def _follow(self, name: str, status: Json) -> None:
        activity = status["activity"]
        while status["activity"] == activity != "idle":
            time.sleep(POLL_SECONDS)
            status = self._connection.call("GET", _path(name) + "/snapshots")

        if status.get("problem"):
            raise CausewayError(f"volume {name} is unchanged: {status['problem']}")


def _path(name: str) -> str:
    return "/v1/volumes/" + quote(name, safe="")


def _bytes(size_gib: float) -> int:
    return round(size_gib * (1 << 30))
