"""A stand-in for an inference engine, steered by extra fields of the request. Other paths echo, also over WebSocket."""

import asyncio
import base64
import hashlib
import json
import os

USAGE = {"prompt_tokens": 11, "completion_tokens": 5, "total_tokens": 16}
generating = set()
dropped = set()


def reply(writer, value, status=200, headers=""):
    body = json.dumps(value).encode()
    head = f"HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n{headers}\r\n"
    writer.write(head.encode() + body)


def event(writer, value):
    data = f"data: {value if isinstance(value, str) else json.dumps(value)}\n\n".encode()
    writer.write(b"%x\r\n%s\r\n" % (len(data), data))


async def work(reader, seconds):
    """Takes some time, and stops if the client leaves."""
    if not seconds:
        return
    generating.add(reader)
    try:
        await asyncio.wait_for(reader.read(1), seconds)
    except TimeoutError:
        return
    finally:
        generating.discard(reader)
    raise ConnectionError


async def complete(reader, writer, request, headers):
    if request.get("drop_once") and request["drop_once"] not in dropped:
        dropped.add(request["drop_once"])
        raise ConnectionError
    await work(reader, request.get("delay"))
    common = {"id": "1", "created": 0, "model": request["model"]}
    if "status" in request:
        reply(writer, {"object": "error", "message": "the prompt is too long"}, request["status"])
    elif "input" in request:
        reply(writer, {**common, "data": [{"index": 0, "embedding": [0.5]}], "usage": {"prompt_tokens": 11}})
    elif not request.get("stream"):
        choice = {"index": 0, "text": "hello", "message": {"role": "assistant", "content": "hello"}}
        seen = {"request": request, "headers": headers, "generating": len(generating)} if request.get("echo") else {}
        seen["connection"] = writer.get_extra_info("peername")[1]
        reply(writer, {**common, "choices": [choice], "usage": USAGE, **seen}, headers="Set-Cookie: a=b\r\n")
    else:
        head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n"
        writer.write(head + (b"Connection: close\r\n\r\n" if request.get("close") else b"\r\n"))
        # Other routers pass on `max_completion_tokens`, but no unknown field.
        for _ in range(request.get("max_completion_tokens", 3)):
            event(writer, {**common, "choices": [{"index": 0, "delta": {"content": "la"}}]})
            await work(reader, 0.001 if "max_completion_tokens" in request else 0)
        await work(reader, request.get("hold"))
        if request.get("drop_later"):
            raise ConnectionError
        if (request.get("stream_options") or {}).get("include_usage"):
            event(writer, {**common, "choices": [], "usage": USAGE})
        event(writer, "[DONE]")
        writer.write(b"0\r\n\r\n")


async def echo_websocket(reader, writer, key):
    accept = base64.b64encode(hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest())
    writer.write(
        b"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: %s\r\n\r\n" % accept
    )
    while True:
        kind, length, *mask = await reader.readexactly(6)
        masked = await reader.readexactly(length & 127)
        writer.write(bytes([kind, len(masked), *(byte ^ mask[at % 4] for at, byte in enumerate(masked))]))


async def serve(reader, writer):
    try:
        while True:
            first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            method, path, _ = first.split(" ")
            headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
            body = await reader.readexactly(int(headers.get("content-length", 0)))
            if "upgrade" in headers:
                await echo_websocket(reader, writer, headers["sec-websocket-key"])
            elif method == "POST" and path.startswith("/v1/"):
                await complete(reader, writer, json.loads(body), headers)
            elif path == "/drop":
                dropped.add(len(dropped))
                return
            else:
                seen = {"path": path, "headers": headers, "body": body.decode(), "dropped": len(dropped)}
                cookies = "Set-Cookie: own=1\r\nSet-Cookie: causeway_session_r0_1=x\r\n"
                reply(writer, seen, headers=cookies)
    except (ConnectionError, ValueError, asyncio.IncompleteReadError):
        pass
    finally:
        writer.close()


async def main():
    await (await asyncio.start_server(serve, "127.0.0.1", int(os.environ["PORT"]), backlog=4096)).serve_forever()


asyncio.run(main())
