"""Paid work starts at the quote for that exact request."""

import json

import httpx
import pytest

from causeway import ApiError, Client, Cost, QuoteDeclined, QuotedOffer

DOCUMENT = {"name": "t", "command": ["true"]}
TASK = {"id": "t", "name": "t", "state": "pending"}
TOTAL = [{"currency": "CNY", "total_micro": 7, "day_micro": 0}]
QUOTE = {
    "priced": True,
    "needs_approval": False,
    "costs": TOTAL,
    "task_costs": TOTAL,
    "offer": {"region": "dalian", "pool": "p", "hour_micro": 3, "currency": "CNY", "held_for_s": 0},
    "recurring": [{"kind": "datasets", "costs": []}],
}


class Node:
    """Numbers its quotes, and refuses the first `outdated` starts."""

    def __init__(self, outdated=0):
        self.outdated = outdated
        self.quotes = []
        self.starts = []
        self.client = Client("localhost", "token")
        transport = httpx.MockTransport(self.respond)
        self.client._connection.http = httpx.Client(base_url="http://localhost", transport=transport)

    def respond(self, request):
        if request.method == "GET":
            return httpx.Response(200, json=TASK)
        if request.url.path.endswith(":validate"):
            return httpx.Response(200, json={"document": DOCUMENT, "errors": [], "warnings": []})
        if request.url.path.endswith(":quote"):
            self.quotes.append(request)
            return httpx.Response(200, json={**QUOTE, "id": f"q{len(self.quotes)}"})

        self.starts.append(request)
        if len(self.starts) <= self.outdated:
            return httpx.Response(409, json={"code": "conflict", "reason": "plan_changed"})
        return httpx.Response(200, json=TASK)

    def queries(self):
        return [dict(request.url.params) for request in self.starts]


def test_a_confirmed_task_is_submitted_as_it_was_quoted():
    node = Node()
    shown = []

    node.client.submit(DOCUMENT, confirm=lambda quote: shown.append(quote) or True)

    (quote,) = shown
    assert quote.costs == [Cost("CNY", 7, 0)]
    assert (quote.offer, quote.recurring) == (QuotedOffer("dalian", "p", 3, "CNY"), {"datasets": []})
    assert node.queries() == [{"quote": "q1"}]
    assert json.loads(node.starts[0].content) == json.loads(node.quotes[0].content)


def test_a_declined_quote_starts_nothing():
    node = Node()

    with pytest.raises(QuoteDeclined):
        node.client.submit(DOCUMENT, confirm=lambda _: False)
    with pytest.raises(QuoteDeclined):
        node.client.workspaces.start("lab", confirm=lambda _: False)
    assert not node.starts


def test_a_script_that_loses_its_offer_keeps_its_ceiling_and_its_key():
    node = Node(outdated=1)

    node.client.submit(DOCUMENT)

    assert node.quotes[0].url.params["hold"] == "false"
    assert node.queries() == [{"quote": "q1"}, {"up_to": "CNY:7"}]
    assert len({request.headers["Idempotency-Key"] for request in node.starts}) == 1


def test_a_confirmed_task_does_not_start_at_another_price():
    node = Node(outdated=1)

    with pytest.raises(ApiError):
        node.client.submit(DOCUMENT, confirm=lambda _: True)
    assert node.queries() == [{"quote": "q1"}]


def test_a_retry_whose_price_has_risen_is_confirmed_again():
    node = Node(outdated=1)
    shown = []

    node.client.retry("t", confirm=lambda quote: shown.append(quote) or True)

    assert len(shown) == 2
    assert node.queries() == [{"quote": "q1"}, {"quote": "q2"}]
