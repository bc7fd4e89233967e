"""A cloud whose machines outlive the nodes, as a real one's do. The REST plugin calls it by the rules in cloud.toml."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

RULES = Path(__file__).resolve().with_name("cloud.toml")


class Cloud(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.machines: dict[str, dict[str, Any]] = {}
        # The tag of each machine that was ever created.
        self.created: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def respond(self, method: str, target: str, body: Any) -> tuple[int, Any]:
        url = urlsplit(target)
        match method, url.path.strip("/").split("/"):
            case "GET", ["machines"]:
                machine = self.machines.get(parse_qs(url.query)["tag"][0])
                return 200, {"items": [machine] if machine else []}
            case "POST", ["machines"]:
                self.created.append(body["tag"])
                self.machines[body["tag"]] = body | {"state": "ready"}
                return 201, self.machines[body["tag"]]
            case _, ["machines", tag] if tag not in self.machines:
                return 404, {}
            case "PATCH", ["machines", tag]:
                self.machines[tag] |= body
                return 200, self.machines[tag]
            case "POST", ["machines", tag]:
                self.machines[tag]["state"] = "stopped" if body["action"] == "stop" else "ready"
                return 200, self.machines[tag]
            case "DELETE", ["machines", tag]:
                del self.machines[tag]
                return 200, {}
            case _:
                return 200, {"items": []}


class Handler(BaseHTTPRequestHandler):
    server: Cloud

    def respond(self) -> None:
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, document = self.server.respond(self.command, self.path, json.loads(request or "null"))

        response = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    do_GET = do_POST = do_PATCH = do_DELETE = respond

    def log_message(self, format: str, *args: Any) -> None:
        pass
