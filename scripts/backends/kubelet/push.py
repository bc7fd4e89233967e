"""Pushes an image to the registry on loopback: push.py PORT NAME:TAG CONFIG_JSON LAYER.tar...

The layers stay uncompressed, which spares the emulated guest the work of inflating them.
"""

import hashlib
import http.client
import json
import sys
from pathlib import Path

OCI = "application/vnd.oci.image"


def send(port: int, method: str, path: str, body: bytes = b"", kind: str = "application/octet-stream") -> str:
    """Returns the response's location."""
    connection = http.client.HTTPConnection("127.0.0.1", port)
    connection.request(method, path, body, {"Content-Type": kind})
    response = connection.getresponse()
    if response.status >= 300:
        sys.exit(f"{method} {path}: {response.status} {response.read().decode()}")
    return response.headers["Location"]


def push_blob(port: int, name: str, data: bytes, kind: str) -> dict[str, object]:
    digest = "sha256:" + hashlib.sha256(data).hexdigest()
    upload = send(port, "POST", f"/v2/{name}/blobs/uploads/")
    send(port, "PUT", f"{upload}&digest={digest}", data)
    return {"mediaType": f"{OCI}.{kind}", "digest": digest, "size": len(data)}


def main() -> None:
    port = int(sys.argv[1])
    name, tag = sys.argv[2].split(":")
    layers = [push_blob(port, name, Path(path).read_bytes(), "layer.v1.tar") for path in sys.argv[4:]]

    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/usr/local/bin:/usr/bin:/bin"], **json.loads(sys.argv[3])},
        "rootfs": {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]},
    }
    descriptor = push_blob(port, name, json.dumps(config).encode(), "config.v1+json")

    manifest = {"schemaVersion": 2, "config": descriptor, "layers": layers}
    send(port, "PUT", f"/v2/{name}/manifests/{tag}", json.dumps(manifest).encode(), f"{OCI}.manifest.v1+json")


if __name__ == "__main__":
    main()
