#!/usr/bin/env python3
"""A stand-in for a cloud, on loopback. A machine is a folder and a process that runs its user data.

    cloud.py FOLDER [BOOT_SECONDS]     prints its port, and serves until SIGTERM

It runs whatever it is sent, so it accepts only the key that it writes to FOLDER/key. It has no image named `missing`, and
a machine with the image `empty` boots without running its user data. rules.toml describes its API to the REST adapter.
"""

import contextlib
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

FOLDER = Path(sys.argv[1]).resolve()
BOOT_SECONDS = float(sys.argv[2]) if len(sys.argv) > 2 else 5.0
KEY = secrets.token_hex(16)


class Machine:
    def __init__(self, tag: str, image: str | None, user_data: str) -> None:
        self.tag, self.id, self.ready_at = tag, f"vm-{secrets.token_hex(3)}", time.monotonic() + BOOT_SECONDS
        self.folder = FOLDER / self.id
        self.folder.mkdir()
        (self.folder / "user-data").write_text("" if image == "empty" else user_data)
        # All machines share this one, so each worker gets a folder of its own and installs no service.
        options = {"CAUSEWAY_JOIN_OPTIONS": "--foreground --dir worker"}
        with (self.folder / "console.log").open("w") as console:
            self.process = subprocess.Popen(
                ["sh", "-c", f"sleep {BOOT_SECONDS}; exec sh user-data"],
                cwd=self.folder,
                env=os.environ | options,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )
        (self.folder / "pid").write_text(str(self.process.pid))

    def view(self) -> dict[str, str]:
        return {"id": self.id, "tag": self.tag, "state": "ready" if time.monotonic() >= self.ready_at else "pending"}

    def delete(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

        # Its other processes may still be dying, and add a file meanwhile.
        for _ in range(10):
            shutil.rmtree(self.folder, ignore_errors=True)
            if not self.folder.exists():
                break
            time.sleep(0.1)


MACHINES: dict[str, Machine] = {}


class Handler(BaseHTTPRequestHandler):
    timeout = 5

    def route(self) -> tuple[int, Any]:
        url = urlsplit(self.path)
        body = self.rfile.read(min(int(self.headers.get("content-length", 0)), 1 << 20))
        if not secrets.compare_digest(self.headers.get("x-key", "").encode(), KEY.encode()):
            return 401, {"error": "wrong key"}
        match self.command, url.path.strip("/").split("/"):
            case "GET", ["ping" | "jobs"]:
                return 200, {"items": []}
            case "GET", ["machines"]:
                tags = parse_qs(url.query).get("tag", [])
                return 200, {"items": [machine.view() for machine in MACHINES.values() if machine.tag in tags]}
            case "POST", ["machines"]:
                request = json.loads(body)
                if request.get("image") == "missing":
                    return 422, {"error": "there is no image named missing"}
                machine = Machine(request["tag"], request.get("image"), request["user_data"])
                MACHINES[machine.id] = machine
                print(f"created {machine.id}", file=sys.stderr)
                return 201, machine.view()
            case "DELETE", ["machines", name] if name in MACHINES:
                MACHINES.pop(name).delete()
                print(f"deleted {name}", file=sys.stderr)
                return 200, {}
        return 404, {"error": "not found"}

    def respond(self) -> None:
        status, answer = self.route()
        body = json.dumps(answer).encode()
        with contextlib.suppress(ConnectionError):
            self.send_response(status)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_POST = do_DELETE = respond

    def log_message(self, format: str, *args: Any) -> None:
        pass


def main() -> None:
    FOLDER.mkdir(mode=0o700, parents=True, exist_ok=True)
    (FOLDER / "key").write_text(KEY)
    server = HTTPServer(("127.0.0.1", 0), Handler)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: threading.Thread(target=server.shutdown).start())
    print(server.server_port, flush=True)
    server.serve_forever(0.1)
    for machine in MACHINES.values():
        machine.delete()


if __name__ == "__main__":
    main()
