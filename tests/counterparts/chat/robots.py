"""Strict mocks of the chat services on loopback. Prints its port, and appends each accepted text to FOLDER/SERVICE."""

import base64
import hmac
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

SECRET = b"SECtest"
accepted = {}


def signature(key, message):
    return base64.b64encode(hmac.digest(key, message, "sha256")).decode()


def dingtalk(query, body):
    stamp = query.get("timestamp", "0")
    expected = signature(SECRET, stamp.encode() + b"\n" + SECRET)
    if abs(int(stamp) / 1000 - time.time()) > 3600 or query.get("sign") != expected:
        return 200, {"errcode": 310000, "errmsg": "sign not match"}, None
    return wecom(query, body)


def wecom(query, body):
    if query.get("key") != "KEY":
        return 200, {"errcode": 93000, "errmsg": "invalid webhook url"}, None
    if body.get("msgtype") != "text" or len(body["text"]["content"].encode()) > 2048:
        return 200, {"errcode": 40008, "errmsg": "invalid message"}, None
    return 200, {"errcode": 0, "errmsg": "ok"}, body["text"]["content"]


def feishu(_, body):
    stamp = body.get("timestamp", "0")
    if abs(int(stamp) - time.time()) > 3600 or body.get("sign") != signature(stamp.encode() + b"\n" + SECRET, b""):
        return 200, {"code": 19021, "msg": "sign match fail"}, None
    if body.get("msg_type") != "text":
        return 400, {"code": 9499, "msg": "Bad Request"}, None
    return 200, {"code": 0, "msg": "success"}, body["content"]["text"]


def slack(query, body):
    if query.get("key") != "KEY":
        return 404, "no_service", None
    return (200, "ok", body["text"]) if body.get("text") else (400, "no_text", None)


# Each with its limit of requests a minute.
SERVICES = {"dingtalk": (dingtalk, 20), "wecom": (wecom, 20), "feishu": (feishu, 100), "slack": (slack, 60)}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        url = urlsplit(self.path)
        service, limit = SERVICES[url.path[1:]]
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        status, reply, text = service(dict(parse_qsl(url.query)), body)
        times = accepted.setdefault(service, [])
        if self.headers.get_content_type() != "application/json":
            status, reply = 415, "not_json"
        elif sum(at > time.monotonic() - 60 for at in times) >= limit:
            status, reply = 429, "rate_limited"
        elif text:
            times.append(time.monotonic())
            with Path(sys.argv[1], service.__name__).open("a", encoding="utf-8") as file:
                file.write(text + "\n")
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write((reply if isinstance(reply, str) else json.dumps(reply)).encode())


server = HTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
