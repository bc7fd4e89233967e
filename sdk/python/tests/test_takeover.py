"""The client follows a takeover by the region's standby."""

import time

import httpx
import pytest

from causeway import Client, Task

TASK = {"id": "t", "name": "t", "state": "running"}
LOG = 'event: log\nid: 1\ndata: {"stream": "stdout", "base64": "%s"}\n\n'


class Region:
    """Two nodes. `crash` makes the active one fail after it has received its next request."""

    def __init__(self):
        self.roles = {"a": "active", "b": "standby"}
        self.crash = False
        self.received = []

    def respond(self, request):
        host, is_probe = request.url.host, request.url.path == "/livez"
        assert ("authorization" in request.headers) != is_probe
        headers = {"Causeway-Addresses": "https://a, https://b, http://unencrypted"}
        if self.roles[host] == "gone":
            raise httpx.ConnectError("refused")
        if self.roles[host] == "standby":
            headers["Causeway-Standby"] = "true"
            return httpx.Response(200 if is_probe else 503, headers=headers, json={"retry_after_s": 1})
        if is_probe:
            return httpx.Response(200, headers=headers)
        self.received.append((host, request.headers.get("idempotency-key")))
        if self.crash:
            self.take_over()
            raise httpx.ReadError("reset")
        if request.url.params.get("follow"):
            if request.headers.get("last-event-id") == "1":
                return httpx.Response(200, headers=headers, text=LOG % "Yg==" + "event: end\ndata: {}\n\n")
            self.take_over()
            return httpx.Response(200, headers=headers, text=LOG % "YQ==")
        return httpx.Response(200, headers=headers, json={**TASK, "items": []})

    def take_over(self):
        self.roles, self.crash = {"a": "gone", "b": "active"}, False

    def client(self, address="https://a"):
        client = Client(address, "token")
        headers, transport = client._connection.http.headers, httpx.MockTransport(self.respond)
        client._connection.http = httpx.Client(base_url=address, headers=headers, transport=transport)
        return client


@pytest.fixture
def region(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(time, "sleep", lambda seconds: None)
    return Region()


def test_the_standby_names_the_active_node(region):
    client = region.client("https://b")
    assert client.get("t").id == "t"
    assert client._connection.nodes.urls == ["https://a", "https://b"]


def test_a_later_program_remembers_the_standby(region):
    region.client().get("t")
    region.take_over()
    assert region.client().get("t").id == "t"
    assert [host for host, _ in region.received] == ["a", "b"]


def test_a_write_is_repeated_under_the_same_idempotency_key(region):
    client = region.client()
    client.get("t")
    region.crash = True
    client.cancel("t")
    (first, key), (second, same) = region.received[1:]
    assert (first, second) == ("a", "b")
    assert key is not None and key == same


def test_following_continues_at_the_standby(region):
    client = region.client()
    assert "".join(client.follow(client.get("t"))) == "ab"


def test_a_stream_learns_of_a_standby_that_is_added_later(region, monkeypatch):
    clock = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    client = region.client()

    def stream():
        clock[0] += 60
        yield (LOG % "YQ==").encode()
        region.take_over()

    def respond(request):
        if clock[0]:
            return region.respond(request)
        if request.url.params.get("follow"):
            return httpx.Response(200, content=stream())
        return httpx.Response(200, json={**TASK, "items": []})

    client._connection.http._transport = httpx.MockTransport(respond)
    assert "".join(client.follow(Task.parse(TASK))) == "ab"
