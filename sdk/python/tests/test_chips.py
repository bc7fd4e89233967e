"""What the calls for chips send and return."""

import json

import httpx
import pytest

from causeway import CausewayError, Client

CHIP = {
    "cpi": "cpi:1:A",
    "chip_uid": "S1",
    "region": "dalian",
    "pool": "workers",
    "server": "gpu-3",
    "device": "0",
    "model": "NVH800S80",
    "health": "healthy",
    "in_use": False,
}


def scripted(*bodies):
    """`Client.chips` of a node that returns these bodies in turn, and the requests that it receives."""
    requests = []

    def respond(request):
        requests.append(request)
        return httpx.Response(200, json=bodies[len(requests) - 1])

    client = Client("localhost", "token")
    client._connection.http = httpx.Client(base_url="http://localhost", transport=httpx.MockTransport(respond))
    return client.chips, requests


def test_a_list_keeps_its_selection_on_every_page():
    chips, requests = scripted({"items": [CHIP], "next_page_token": "t"}, {"items": [{**CHIP, "device": "1"}]})

    assert [chip.device for chip in chips.list(pool="workers")] == ["0", "1"]
    assert dict(requests[1].url.params) == {"pool": "workers", "limit": "1000", "page_token": "t"}


def test_a_chip_resolves_and_a_pool_is_refused():
    chips, requests = scripted({"chip": {**CHIP, "in_use": True}}, {"identifier": {}})

    assert chips.resolve("cpi:1:A").in_use
    assert json.loads(requests[0].content) == {"cpi": "cpi:1:A"}
    with pytest.raises(CausewayError, match="is a pool"):
        chips.resolve("cpi:1:B")
