"""The single chips of workers and `local` pools, in any region."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Self

from ._http import Connection
from .errors import CausewayError
from .models import Json

PAGE_SIZE = 1000


@dataclass(frozen=True)
class Chip:
    """A chip, as its owner reports it. `cpi` is its identifier, and `reason` says why it is not `healthy`."""

    cpi: str
    chip_uid: str
    region: str
    pool: str
    server: str
    device: str
    model: str
    health: str
    reason: str | None
    in_use: bool
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(
            cpi=raw["cpi"],
            chip_uid=raw["chip_uid"],
            region=raw["region"],
            pool=raw["pool"],
            server=raw["server"],
            device=raw["device"],
            model=raw["model"],
            health=raw["health"],
            reason=raw.get("reason"),
            in_use=raw["in_use"],
            raw=raw,
        )


class Chips:
    """The calls of `Client.chips`."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def list(self, *, region: str | None = None, pool: str | None = None, filter: str | None = None) -> Iterator[Chip]:
        """Yields a region's chips, by server. The default is this region, unless only one other region has `pool`.

        `filter` applies to their identifiers. Its `address` also matches a server's name, and `chip_uid` a device's id.
        """
        given = {"region": region, "pool": pool, "filter": filter, "limit": PAGE_SIZE}
        params: Json = {name: value for name, value in given.items() if value is not None}

        while True:
            page = self._connection.call("GET", "/v1/chips", params=params)
            yield from map(Chip.parse, page["items"])
            if not page.get("next_page_token"):
                return
            params["page_token"] = page["next_page_token"]

    def resolve(self, chip: Chip | str) -> Chip:
        """Asks the owner of a chip, which is given as a `Chip` or by its identifier, for its present state."""
        cpi = chip.cpi if isinstance(chip, Chip) else chip

        resolved = self._connection.call("POST", "/v1/identifiers:resolve", json={"cpi": cpi})
        if "chip" not in resolved:
            raise CausewayError(f"{cpi} is a pool, or a chip that was registered by hand; use `causeway id resolve`")
        return Chip.parse(resolved["chip"])
