"""`/openai/v1`, with a replica in another region."""

import json
import os
from pathlib import Path

from common import CHAT, URL, causeway, chat, eventually, new_key, result, send, shown, up


def error(connection, status):
    return result(connection, status)["error"]


def events(connection):
    lines = connection.getresponse().read().decode().splitlines()
    return [line.removeprefix("data: ") for line in lines if line]


def usage(caller):
    rows = [row["counts"] for row in shown("service", "usage", "m")["items"] if row["caller"] == caller]
    return {name: sum(row[name] for row in rows) for name in rows[0]}


def generating():
    return result(chat(key, echo=True))["generating"]


up("m", "model: org/m, replicas: 1, concurrency: 4", "r1")
key, operator = new_key("m", "app"), Path(os.environ["NODE0"], "api.key").read_text().strip()

# Unknown fields reach the replica. Credentials do not, and it sets no cookie on the portal's origin.
seen = result(chat(key, {"Cookie": "a=secret", "X-Api-Key": "secret"}, echo=True, top_k=[1, {"a": None}]))
assert seen["request"]["top_k"] == [1, {"a": None}], seen
assert set(seen["headers"]) == {"host", "content-type", "content-length"}, seen
assert "Set-Cookie" not in seen["response"] and "X-Causeway-Replica" in seen["response"]
assert result(chat(operator, echo=True, model="m"))["request"]["model"] == "org/m"
assert len({result(chat(key))["connection"] for _ in range(10)}) < 10, "no connection was reused"
assert [model["id"] for model in result(send(key, "GET", f"{URL}/openai/v1/models"))["data"]] == ["org/m"]
assert result(send(key, "POST", f"{URL}/openai/v1/embeddings", '{"model": "org/m", "input": "a"}'))["data"]

# A key is good for its service alone.
assert error(chat("cws_wrong"), 401)["code"] == "invalid_api_key"
assert error(chat(key, model="other"), 404)["code"] == "model_not_found"
assert "/openai/v1" in result(send(key, "GET", f"{URL}/v1/tasks"), 401)["detail"]
assert "missing field `model`" in error(send(key, "POST", URL + CHAT, "{}"), 400)["message"]
assert error(send(key, "POST", URL + CHAT, headers={"Content-Length": "65537"}), 413)["code"] == "request_too_large"
assert error(chat(key, status=400), 400)["message"] == "the prompt is too long"

# A stream is metered exactly, and has the event with its counts only if the client asks for it.
streams = new_key("m", "streams")
assert len(events(chat(streams, stream=True))) == 4
assert json.loads(events(chat(streams, stream=True, stream_options={"include_usage": True}))[3])["usage"]
eventually(lambda: usage("streams")["requests"] == 2)
counts = usage("streams")
assert (counts["prompt_tokens"], counts["completion_tokens"], counts["estimated"]) == (22, 10, 0), counts

# A request is repeated before its first byte, and never after.
result(chat(key, drop_once="a"))
broken = events(chat(key, stream=True, drop_later=True, hold=0.2))
assert len(broken) == 4 and json.loads(broken[3])["error"]["code"] == "replica_failed", broken

# A client that leaves cancels its request, streamed or not, and is metered.
leaver = new_key("m", "leaver")
plain, streamed = chat(leaver, delay=600), chat(leaver, stream=True, hold=600)
response = streamed.getresponse()
assert all(response.readline() for _ in range(6))
eventually(lambda: generating() == 2)
for one in (plain, response, streamed):
    one.close()
eventually(lambda: generating() == 0 and usage("leaver")["abandoned"] == 2)
assert usage("leaver")["completion_tokens"] == 3 and usage("leaver")["prompt_tokens"] > 0

for limit, code in [("--requests-per-minute", "rate_limit_exceeded"), ("--tokens-per-day", "insufficient_quota")]:
    limited = new_key("m", code, limit, "1")
    result(chat(limited))
    refused = result(chat(limited), 429)
    assert refused["error"]["code"] == code and int(refused["response"]["Retry-After"]) > 0, refused

# The replica takes twice its concurrency, and the queue two more.
held = [chat(key, delay=600) for _ in range(8)]
eventually(lambda: shown("service", "status", "m")["in_flight"] == 8)
waiting = [chat(key) for _ in range(2)]
eventually(lambda: shown("service", "status", "m")["queued"] == 2)
refused = result(chat(key), 429)
assert refused["error"]["code"] == "queue_full" and "Retry-After" in refused["response"], refused
for one in held:
    one.close()
for one in waiting:
    result(one)

# Revocation ends a stream.
stream = chat(streams, stream=True, max_completion_tokens=100_000).getresponse()
causeway("service", "key", "revoke", "m", "streams")
assert b"the key was revoked" in stream.read()
error(chat(streams), 401)

assert sum(point["requests"] for point in result(send(operator, "GET", f"{URL}/v1/services/m/traffic"))["points"]) > 20
assert b'causeway_gateway_requests_total{outcome="refused"} 3' in send("", "GET", f"{URL}/metrics").getresponse().read()
for folder in (Path(os.environ[name]) for name in ("NODE0", "NODE1")):
    logs = [*folder.glob("*.log"), *folder.parent.glob("*.log")]
    assert logs and not any(text in log.read_text() for log in logs for text in ("a private prompt", key))
Path("../key").write_text(key)
