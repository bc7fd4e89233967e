"""What the calls for machines send, and how they wait."""

import json
import time

import httpx
import pytest

from causeway import CausewayError, Client, MachineFailed, WaitTimeout

MACHINE = {
    "id": "m1",
    "name": "box",
    "region": "dalian",
    "pool": "vms",
    "last_change_failed": False,
    "size": {"cpu_milli": 2500, "memory_bytes": 1 << 30, "storage_bytes": 0, "chip_milli": 8000},
    "addresses": [],
    "price_hour_micro": 7,
    "stopped_hour_micro": 1,
    "currency": "CNY",
}


def view(state, **more):
    return httpx.Response(200, json={**MACHINE, "state": state, **more})


@pytest.fixture
def scripted(monkeypatch):
    """Makes `Client.machines` of a node that gives these responses and then repeats the last, on a simulated clock."""
    clock = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: clock[-1])
    monkeypatch.setattr(time, "sleep", lambda seconds: clock.append(clock[-1] + seconds))

    def script(*responses):
        requests = []

        def respond(request):
            response = responses[min(len(requests), len(responses) - 1)]
            requests.append(request)
            return httpx.Response(response.status_code, headers=response.headers, content=response.content)

        client = Client("localhost", "token")
        client._connection.http = httpx.Client(base_url="http://localhost", transport=httpx.MockTransport(respond))
        return client.machines, requests

    return script


def test_creating_sends_size_and_keys_and_waits_through_an_outage(scripted, tmp_path):
    quote = httpx.Response(200, json={"id": "q", "priced": True, "needs_approval": False})
    machines, requests = scripted(quote, view("creating"), httpx.Response(502), view("creating"), view("ready"))
    (tmp_path / "keys").write_text("# mine\nssh-ed25519 A\n\n")

    machine = machines.create("box", gpus=8, cores=2.5, memory_gib=1, ssh_keys=[tmp_path / "keys", "ssh-rsa B"])

    assert (machine.state, machine.chips, machine.cores) == ("ready", 8, 2.5)
    sent = {key: value for key, value in json.loads(requests[1].content).items() if value is not None}
    keys = ["ssh-ed25519 A", "ssh-rsa B"]
    assert sent == {"name": "box", "gpus": "8", "cpu_milli": 2500, "memory_bytes": 1 << 30, "ssh_keys": keys}
    assert (requests[0].content, requests[1].url.params["quote"]) == (requests[1].content, "q")
    assert [request.url.path for request in requests[2:]] == ["/v1/machines/m1"] * 3


def test_a_private_key_is_not_sent(scripted):
    machines, requests = scripted(view("ready"))

    with pytest.raises(CausewayError, match="private key"):
        machines.create("box", ssh_keys="-----BEGIN OPENSSH PRIVATE KEY-----\n")
    assert not requests


def test_dry_runs_and_detached_changes_do_not_wait(scripted):
    machines, requests = scripted(view("creating"))

    assert machines.create("box", dry_run=True).price_hour_micro == 7
    machines.resize("box", disk_gib=2, dry_run=True)
    for change in (machines.start, machines.stop, machines.restart, machines.delete):
        change("box", wait=False)

    assert [f"{request.method} {request.url.raw_path.decode()}" for request in requests] == [
        "POST /v1/machines?dry_run=true",
        "PATCH /v1/machines/box?dry_run=true",
        "POST /v1/machines/box/start",
        "POST /v1/machines/box/stop",
        "POST /v1/machines/box/restart",
        "DELETE /v1/machines/box",
    ]


def test_a_failed_change_and_a_timeout_give_the_reason(scripted):
    machines, _ = scripted(view("resizing"), view("ready", last_change_failed=True, reason="no free cores"))
    with pytest.raises(MachineFailed, match="box is ready: no free cores"):
        machines.resize("box", cores=64)

    machines, _ = scripted(view("stopping", reason="dalian does not respond"))
    with pytest.raises(WaitTimeout, match="still stopping after 60 s: dalian does not respond"):
        machines.stop("box", timeout=60)


def test_a_machine_that_is_gone_ends_a_deletion_and_fails_another_wait(scripted):
    gone = httpx.Response(404, json={"code": "not_found"})
    machines, requests = scripted(view("deleting"), view("deleting"), gone)
    machines.delete("box")
    assert len(requests) == 3

    machines, _ = scripted(view("creating"), gone)
    with pytest.raises(MachineFailed, match="was deleted"):
        machines.wait("box")


def test_listing_follows_pages(scripted):
    items = [view("ready").json()]
    first = httpx.Response(200, json={"items": items, "next_page_token": "next"})
    machines, requests = scripted(first, httpx.Response(200, json={"items": items}))

    assert [machine.name for machine in machines] == ["box", "box"]
    assert requests[1].url.params["page_token"] == "next"
