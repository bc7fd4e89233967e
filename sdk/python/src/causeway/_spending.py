"""What things cost beforehand, and approvals of large sums."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Self
from urllib.parse import quote

from ._http import Connection
from .models import Json


@dataclass(frozen=True)
class Cost:
    """The most that something costs in one currency, in millionths: in total, and each day for what has no end."""

    currency: str
    total_micro: int
    day_micro: int


def _costs(raw: Json, key: str = "costs") -> list[Cost]:
    return [Cost(cost["currency"], cost["total_micro"], cost["day_micro"]) for cost in raw.get(key) or []]


@dataclass(frozen=True)
class Estimate:
    """What a request would cost. `costs` is empty if it is free, or if `priced` is false and no price is known.

    `refusal` says why a hard budget or a prepaid balance would refuse it now.
    """

    costs: list[Cost]
    priced: bool
    needs_approval: bool
    refusal: str | None
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(_costs(raw), raw["priced"], raw["needs_approval"], raw.get("refusal"), raw)

    @property
    def expected(self) -> list[Cost]:
        """The cost if each task runs once until its time limit, at today's rates."""
        return _costs(self.raw, "expected")


@dataclass(frozen=True)
class CopyQuote:
    """What each automatic copy of a dataset's version costs: at most `costs`, and `expected` in the first of `regions`.

    `one_copy` says why no copy would be made now.
    """

    regions: list[str]
    costs: list[Cost]
    expected: list[Cost]
    priced: bool
    one_copy: str | None
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        one_copy = raw.get("one_copy", {}).get("detail")
        return cls(raw["regions"], _costs(raw), _costs(raw, "expected"), raw["priced"], one_copy, raw)


def up_to_parameter(shown: Estimate | None) -> Json:
    """The query that holds a submission to an estimate. Only that of a task or an array has `task_costs`."""
    if shown is None or not shown.priced or shown.raw.get("task_costs") is None:
        return {}
    return {"up_to": ",".join(f"{cost.currency}:{cost.total_micro}" for cost in _costs(shown.raw, "task_costs"))}


@dataclass(frozen=True)
class Quote:
    """The most that a task is charged, in millionths by currency. `needed` is empty unless that is too little."""

    totals: dict[str, int]
    needed: dict[str, int]
    enforced: bool
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        def by_currency(totals: list[Json]) -> dict[str, int]:
            return {total["currency"]: total["total_micro"] for total in totals}

        needed = [raw["needed"]] if raw.get("needed") else []
        return cls(by_currency(raw["totals"]), by_currency(needed), raw["enforced"], raw)


@dataclass(frozen=True)
class Approval:
    """A request above its project's threshold. Once it is `approved`, its requester repeats the call."""

    id: str
    kind: str
    name: str
    state: str
    requested_by: str
    costs: list[Cost]
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["id"], raw["kind"], raw["name"], raw["state"], raw["requested_by"], _costs(raw), raw)


def estimate(connection: Connection, noun: str, request: Json) -> Estimate:
    """The estimate for creating something in the collection `noun`."""
    return Estimate.parse(connection.call("POST", f"/v1/{noun}:estimate", json=request))


class Approvals:
    """The calls of `Client.approvals`. Iterating over it yields the requests that you may see, newest first."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def __iter__(self) -> Iterator[Approval]:
        params: Json = {}
        while True:
            page = self._connection.call("GET", "/v1/approvals", params=params)
            yield from map(Approval.parse, page["items"])
            if not page.get("next_page_token"):
                return
            params = {"page_token": page["next_page_token"]}

    def approve(self, approval: Approval | str) -> Approval:
        """Approves another user's request."""
        return self._decide(approval, "approve")

    def reject(self, approval: Approval | str) -> Approval:
        """Rejects or withdraws a request, or takes back an approval."""
        return self._decide(approval, "reject")

    def _decide(self, approval: Approval | str, verb: str) -> Approval:
        name = quote(approval.id if isinstance(approval, Approval) else approval, safe="")
        return Approval.parse(self._connection.call("POST", f"/v1/approvals/{name}/{verb}"))
