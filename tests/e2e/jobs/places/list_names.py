"""The calls of list_names.sh that no command makes. Each is a function; its name is the first argument."""

import hashlib
import json
import os
import sys
import time
from pathlib import Path

import httpx

from causeway import Client, _program

URL, TOKEN = os.environ["URL"], os.environ["API_KEY"]
http = httpx.Client(base_url=URL, headers={"Authorization": f"Bearer {TOKEN}"}, timeout=180, trust_env=False)


def takes_list_names():
    sys.exit(not http.post("/v1/artifacts:missing", json={"digests": []}).json()["takes_list_names"])


def input_of(task):
    print(http.get(f"/v1/tasks/{task}/document").json()["document"]["inputs"][0]["digest"])


def download(digest):
    sys.stdout.buffer.write(http.get(f"/v1/artifacts/{digest}").raise_for_status().content)


def is_absent(digest):
    assert http.head(f"/v1/artifacts/{digest}").status_code == 404
    assert http.get(f"/v1/artifacts/{digest}").status_code == 404


def verified(digest):
    content = http.get(f"/v1/artifacts/{digest}").raise_for_status().content
    assert "sha256:" + hashlib.sha256(content).hexdigest() == digest
    return content


def verified_file(dataset, path):
    """Downloads as release 0.4.0 does."""
    digest = http.post(f"/v1/datasets/{dataset}/fetch").raise_for_status().json()["digest"]
    while "r0" not in http.get(f"/v1/datasets/{dataset}").json()["stored_in"]:
        time.sleep(0.2)

    manifest = json.loads(verified(digest))
    assert all(verified(part["digest"]) for part in manifest["archives"])
    sys.stdout.buffer.write(next(verified(part["digest"]) for part in manifest["files"] if part["path"] == path))


def fixed_chunks(content):
    chunks = [content[at : at + 700_000] for at in range(0, len(content), 700_000)]
    return b"".join(hashlib.sha256(chunk).digest() + len(chunk).to_bytes(4, "big") for chunk in chunks)


def send(name, content, query):
    url, entries = f"/v1/artifacts/{name}/chunks", fixed_chunks(content)
    begun = http.post(url, params={"size_bytes": len(content), **query}, content=entries)
    if not begun.is_success:
        return begun

    missing = [(run["from"] * 700_000, run["to"] * 700_000) for run in begun.json()["missing"]]
    body = b"".join(content[start:end] for start, end in missing)
    return http.put(url, params={"from": 0, "to": len(entries) // 36}, content=body)


def upload(path, stated):
    """Uploads a file under a list name that states any SHA-256, and prints that name."""
    content = Path(path).read_bytes()
    name = "sha256:" + hashlib.sha384(bytes.fromhex(stated[7:]) + fixed_chunks(content)).digest()[:32].hex()
    assert send(name, content, {"sha256": stated}).json()["is_stored"]
    print(name)


def refused_upload(path, digest):
    for query in [{}, {"sha256": digest}]:
        assert send(digest, Path(path).read_bytes(), query).json()["reason"] == "input_corrupt"


def sdk_round_trip(dataset, source, target):
    _program.in_wheel = lambda: Path(os.environ["CLIENT"])
    client = Client(URL, TOKEN)

    def large_names(name):
        listed = http.get(f"/v1/datasets/{name}").json()["listed_digest"]
        return [part["digest"] for part in json.loads(verified(listed))["files"]]

    client.put_dataset("by-sdk", source)
    assert large_names("by-sdk") == large_names(dataset)
    client.download_dataset("by-sdk", target)


globals()[sys.argv[1].replace("-", "_")](*sys.argv[2:])
