"""What the gateway's scenarios share. They run in an empty folder, with the variables of `entering/common.sh`."""

import http.client
import json
import os
import shutil
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

URL = os.environ["URL"].rstrip("/")
CHAT = "/openai/v1/chat/completions"
ENGINE = Path(__file__).with_name("engine.py")


def causeway(*arguments):
    return subprocess.run(["causeway", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def shown(*arguments):
    return json.loads(causeway(*arguments, "-o", "json"))


def up(name, settings, region=None):
    shutil.copy(ENGINE, ".")
    placement = f"placement: {{ regions: [{region}] }}\n" if region else ""
    document = (
        f"name: {name}\nrun: exec python3 engine.py\ninputs: [engine.py]\nresources: {{ cpu: 1, memory: 1GiB }}\n"
    )
    Path("service.yaml").write_text(f"{document}{placement}service: {{ {settings} }}\n")
    causeway("service", "up", "service.yaml", "--wait", "--timeout", "120s")


def new_key(service, name, *limits):
    return causeway("service", "key", "create", service, name, *limits)


def node_pid(index):
    return json.loads(Path(os.environ[f"NODE{index}"], "node.json").read_text())["pid"]


def send(key, method, url, body=None, headers=None):
    """Sends a request, and returns its connection."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=120)
    target = url.removeprefix(f"http://{parts.netloc}")
    connection.request(method, target, body, {"Authorization": f"Bearer {key}", **(headers or {})})
    return connection


def chat(key, headers=None, **fields):
    request = {"model": "org/m", "messages": [{"role": "user", "content": "a private prompt"}], **fields}
    return send(key, "POST", URL + CHAT, json.dumps(request), headers)


def result(connection, status=200):
    """The JSON of a response, with its headers in `response`."""
    response = connection.getresponse()
    body = response.read()
    connection.close()
    assert response.status == status, (response.status, body)
    return {**json.loads(body), "response": response.headers}


def eventually(condition):
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.1)
