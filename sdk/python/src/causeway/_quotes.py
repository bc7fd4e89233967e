"""Starts paid work at the node's quote for that exact request."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Self

from ._http import Connection
from ._spending import Cost, Estimate, _costs
from .errors import ApiError, QuoteDeclined
from .models import Json


@dataclass(frozen=True)
class QuotedOffer:
    """Where the work would start now. `hour_micro` is for one task, element, replica or machine, or a whole booking."""

    region: str
    pool: str
    hour_micro: int
    currency: str

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["region"], raw["pool"], raw["hour_micro"], raw["currency"])


class StartQuote(Estimate):
    """The price of one exact request. `costs` is its ceiling."""

    @property
    def offer(self) -> QuotedOffer | None:
        """`None` if no region has room now."""
        return QuotedOffer.parse(self.raw["offer"]) if self.raw.get("offer") else None

    @property
    def recurring(self) -> dict[str, list[Cost]]:
        """The daily charges for a `home`, `replicas` or a `machine`. Those for `datasets` have no amount."""
        return {charge["kind"]: _costs(charge) for charge in self.raw["recurring"]}


Confirm = Callable[[StartQuote], bool]
"""Gets the quote before anything starts, and returns whether to start at that price."""


def request_quote(
    call: Callable[..., Json], route: str, body: Json, confirm: Confirm | None, params: Json | None = None
) -> StartQuote | None:
    """Returns the confirmed quote. Without `confirm` it is `None` after a refusal, which the request then reports."""
    try:
        quote = StartQuote.parse(call("POST", route, json=body, params=params))
    except ApiError:
        if confirm is not None:
            raise
        return None

    if confirm is not None and not confirm(quote):
        raise QuoteDeclined("the quote was declined, and nothing was started")
    return quote


def check_residency(connection: Connection, task: Json) -> None:
    """Raises `ApiError` unless the node may store a task's inputs. Call it before an upload that follows no quote."""
    try:
        connection.call("POST", "/v1/tasks:estimate", json=task)
    except ApiError as error:
        fields = {wrong["field"] for wrong in error.problem.get("field_errors", [])}
        is_excluded = error.reason == "residency_violated" or fields & {
            "placement.residency",
            "placement.classification",
        }
        # The request itself reports any other refusal.
        if is_excluded or error.status >= 500 or error.status in (408, 429):
            raise


def quote_parameter(quote: StartQuote | None) -> Json:
    return {} if quote is None else {"quote": quote.raw["id"]}


def is_outdated(error: ApiError) -> bool:
    """Whether a request was refused because its price has risen since its quote."""
    return error.reason == "plan_changed"


def start_quoted(
    connection: Connection,
    path: str,
    body: Json,
    confirm: Confirm | None,
    *,
    method: str = "POST",
    quote_route: str | None = None,
    waits_for_files: bool = False,
) -> Json:
    """Quotes a request and sends it. If the price rises in between, it gets and confirms one more quote."""
    call = connection.call_when_ready if waits_for_files else connection.call

    def attempt() -> Json:
        quote = request_quote(call, quote_route or f"{path}:quote", body, confirm)
        return call(method, path, json=body, params=quote_parameter(quote))

    try:
        return attempt()
    except ApiError as error:
        if not is_outdated(error):
            raise
    return attempt()
