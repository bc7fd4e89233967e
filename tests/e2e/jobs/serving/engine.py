"""A stand-in for an inference engine. It answers with its VERSION, after the delay that the request asks for.

While it passes its probes, the version `failing` and a file `broken` make its requests fail, and a file `stalled` makes
them hang. A request with `poison` fails, and one with `fatal` ends the program.
"""

import json
import os
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

VERSION = os.environ["VERSION"]
TEXT = f"from {VERSION}"
USAGE = {"input_tokens": 11, "output_tokens": 5}
responses = set()


def events(path):
    if path == "/v1/messages":
        yield "message_start", {"type": "message_start", "message": {"content": [], "usage": USAGE}}
        yield "message_stop", {"type": "message_stop"}
    else:
        yield None, {"choices": [{"index": 0, "delta": {"content": TEXT}}]}
        yield None, {"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}


class Engine(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def reply(self, value, status=200):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def stream(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

        for name, value in events(self.path):
            head = f"event: {name}\n" if name else ""
            data = f"{head}data: {json.dumps(value)}\n\n".encode()
            self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
            time.sleep(0.02)
        self.wfile.write(b"0\r\n\r\n")

    def respond(self, request):
        previous = request.get("previous_response_id")
        if previous and previous not in responses:
            return self.reply({"error": {"message": "no such response"}}, 404)

        name = f"resp_{uuid.uuid4().hex}"
        responses.add(name)
        self.reply({"id": name, "output": [], "usage": USAGE})

    def do_GET(self):
        self.reply({"data": [{"id": "smol"}, {"id": "smol-legal"}]})

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if request.get("fatal"):
            os._exit(1)
        if VERSION == "failing" or os.path.exists("broken") or request.get("poison"):
            return self.reply({"error": {"message": "device error"}}, 500)

        time.sleep(3600 if os.path.exists("stalled") else request.get("delay", 0))
        if request.get("stream"):
            self.stream()
        elif self.path == "/v1/responses":
            self.respond(request)
        else:
            self.reply({"choices": [{"message": {"content": TEXT}}], "model": request.get("model"), "usage": USAGE})


print("engine", VERSION, flush=True)
if VERSION == "broken":
    raise SystemExit(1)
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Engine).serve_forever()
