"""Errors cross process boundaries, and waiting outlasts a node that is down."""

import pickle
import time

import httpx
import pytest

from causeway import ApiError, CausewayError, Client, Task, TaskFailed, Unreachable, WaitTimeout

TASK = {"id": "t", "name": "t", "state": "running"}


def test_errors_can_be_pickled():
    plain = [kind("text") for kind in (CausewayError, Unreachable, WaitTimeout)]
    for error in [*plain, ApiError(409, {"code": "conflict"}), TaskFailed(Task.parse(TASK))]:
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


@pytest.fixture
def client(monkeypatch):
    """On a simulated clock, its node responds at first, is down for an hour, and then has the task's end."""
    clock = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: clock[-1])
    monkeypatch.setattr(time, "sleep", lambda seconds: clock.append(clock[-1] + seconds))

    def respond(request):
        if 0 < clock[-1] < 3000:
            raise httpx.ConnectError("refused")
        if 0 < clock[-1] < 3600:
            return httpx.Response(502)
        if after := request.headers.get("last-event-id"):
            log = 'event: log\nid: 1\ndata: {"stream": "stdout", "base64": "%s"}\n\n'
            return httpx.Response(200, text=log % "Yg==" + "event: end\ndata: {}\n\n" if after == "1" else log % "YQ==")
        return httpx.Response(200, json={**TASK, "items": [], "state": "succeeded" if clock[-1] else "running"})

    client = Client("localhost", "token")
    client._connection.http = httpx.Client(base_url="http://localhost", transport=httpx.MockTransport(respond))
    return client


def test_waiting_outlasts_an_outage_unless_it_times_out(client):
    with pytest.raises(WaitTimeout):
        client.wait("t", timeout=600)
    assert client.wait("t").state == "succeeded"


def test_following_resumes_after_an_outage(client):
    assert "".join(client.follow(client.get("t"))) == "ab"
