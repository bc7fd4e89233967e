"""A stand-in for an inference engine. It answers with its VERSION, after the delay that the request asks for."""

import json
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Engine(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def reply(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.reply({})

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        time.sleep(request.get("delay", 0))
        self.reply({"choices": [{"message": {"content": f"from {os.environ['VERSION']}"}}]})


print("engine", os.environ["VERSION"], flush=True)
if os.environ["VERSION"] == "broken":
    raise SystemExit(1)
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Engine).serve_forever()
