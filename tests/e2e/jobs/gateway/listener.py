"""HTTP and WebSocket on the listener for services without a model."""

import base64
import os
from pathlib import Path

from common import causeway, new_key, result, send, shown, up

up("web", "replicas: 1", "r1")
key, url = new_key("web", "app"), shown("service", "status", "web")["url"]

seen = result(send(key, "POST", f"{url}a/b?c=d", "text", {"Cookie": "causeway_session_r0_1=secret; own=1"}))
assert (seen["path"], seen["body"], seen["headers"]["cookie"]) == ("/a/b?c=d", "text", "own=1"), seen
assert "authorization" not in seen["headers"] and seen["headers"]["x-forwarded-prefix"] == "/default/web", seen
assert seen["response"].get_all("Set-Cookie") == ["own=1"]
result(send("", "GET", url, headers={"Authorization": "Basic " + base64.b64encode(f":{key}".encode()).decode()}))
result(send(key, "GET", url.replace("/web/", "/other/")), 401)
result(send(Path(os.environ["NODE0"], "api.key").read_text().strip(), "GET", url), 401)

# A POST that may have had an effect is not repeated.
result(send(key, "POST", f"{url}drop", "text"), 502)
assert result(send(key, "GET", url))["dropped"] == 1

upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ=="}
connection = send(key, "GET", url, headers=upgrade)
response = connection.getresponse()
assert (response.status, response.headers["Sec-WebSocket-Accept"]) == (101, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
connection.sock.sendall(b"\x81\x82\0\0\0\0hi")
assert response.fp.read(4) == b"\x81\x02hi"
causeway("service", "key", "revoke", "web", "app")
assert response.fp.read() == b""
