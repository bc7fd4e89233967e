"""Measures the gateway, and writes the figures to `result`. With RTT_MS=0, these include CPU time and memory."""

import asyncio
import contextlib
import json
import os
import socket
import statistics
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

from common import ENGINE, URL, chat, eventually, new_key, node_pid, result, shown, up

NGINX = """daemon off; master_process off; pid nginx.pid; events {}
http { access_log off; client_body_buffer_size 1m; keepalive_requests 1000000;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  upstream engine { server 127.0.0.1:ENGINE; keepalive 64; }
  server { listen 127.0.0.1:PORT;
    location / { proxy_pass http://engine; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_buffering off; } } }
"""
# The prompt's bytes, further fields, and the requests of each of 16 clients in a round.
CASES = {
    "200 B": (200, {}, 100),
    "16 KiB": (16 << 10, {}, 50),
    "16 KiB, 32 events": (16 << 10, {"stream": True, "max_completion_tokens": 32}, 10),
}
STREAMS = 5000


def report(name, value):
    with open("result", "a") as file:
        print(f"{name}: {value}", file=file)


def request(path, key, text, **fields):
    body = json.dumps({"model": "org/m", "messages": [{"role": "user", "content": text}], **fields})
    head = f"POST {path}/v1/chat/completions HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {key}\r\n"
    return f"{head}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


async def exchange(connection, data, until=b"\r\n0\r\n\r\n"):
    reader, writer = connection
    writer.write(data)
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    assert head.startswith(b"http/1.1 200"), head + await reader.read(500)
    length = head.partition(b"content-length: ")[2].partition(b"\r")[0]
    return await (reader.readexactly(int(length)) if length else reader.readuntil(until))


def cpu_us(pid):
    return sum(int(task.read_text().split()[0]) for task in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1000


def resident_mib(pid):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / (1 << 20)


async def cpu_per_request(pid, port, path, key, case):
    size, fields, count = case

    async def client(number):
        connection = await asyncio.open_connection("127.0.0.1", port)
        for turn in range(count):
            text = f"{number} {'word ' * (size // 5)}{turn}"
            body = await exchange(connection, request(path, key, text, **fields))
            assert body.count(b'"la"') == fields.get("max_completion_tokens", 0), body
        connection[1].close()

    before = cpu_us(pid)
    await asyncio.gather(*map(client, range(16)))
    return (cpu_us(pid) - before) / (16 * count)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def serves(port):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(request("", "", "hi"))
        return connection.recv(100).startswith(b"HTTP/1.1 200")


def start(stack, port, *command):
    # sglang-router would ask a model hub for a tokenizer.
    offline = {"HF_HUB_OFFLINE": "1", "HF_ENDPOINT": f"http://127.0.0.1:{port}"}
    process = subprocess.Popen(command, env={**os.environ, "PORT": str(port), **offline})
    stack.callback(process.wait)
    stack.callback(process.kill)
    eventually(lambda: serves(port))
    return process.pid, port, "", ""


def compare_cpu():
    up("near", "model: org/m, replicas: 1", "r0")
    engine, router, nginx = free_port(), free_port(), free_port()
    Path("nginx.conf").write_text(NGINX.replace("ENGINE", str(engine)).replace("PORT", str(nginx)))
    sglang = f"-m sglang_router.launch_router --host 127.0.0.1 --port {router} --worker-urls http://127.0.0.1:{engine}"
    sglang += f" --policy cache_aware --log-level warn --prometheus-host 127.0.0.1 --prometheus-port {free_port()}"
    with contextlib.ExitStack() as stack:
        start(stack, engine, sys.executable, ENGINE)
        proxies = {
            "causeway": (node_pid(0), urlsplit(URL).port, "/openai", new_key("near", "app")),
            "causeway, remote replica": (node_pid(0), urlsplit(URL).port, "/openai", far),
            "sglang-router": start(stack, router, sys.executable, *sglang.split()),
            "nginx": start(
                stack, nginx, os.environ["NGINX_PROGRAM"], "-p", os.getcwd(), "-e", "stderr", "-c", "nginx.conf"
            ),
        }
        for name, case in CASES.items():
            rounds = [[asyncio.run(cpu_per_request(*proxy, case)) for proxy in proxies.values()] for _ in range(3)]
            medians = [round(statistics.median(one)) for one in zip(*rounds, strict=True)]
            report(f"CPU us per request, {name}", dict(zip(proxies, medians, strict=True)))


async def hold_streams(key):
    before, held = [resident_mib(node_pid(at)) for at in (0, 1)], []

    async def client():
        for _ in range(STREAMS // 50):
            connection = await asyncio.open_connection("127.0.0.1", urlsplit(URL).port)
            held.append(connection)
            await exchange(
                connection,
                request("/openai", key, "word " * 200, stream=True, max_completion_tokens=16, hold=600),
                b"data:",
            )

    await asyncio.gather(*(client() for _ in range(50)))
    await asyncio.sleep(2)
    assert result(chat(key, echo=True))["generating"] == STREAMS
    more = [round(resident_mib(node_pid(at)) - before[at]) for at in (0, 1)]
    report(f"MiB more for {STREAMS} streams, at the origin and the provider", more)
    for _, writer in held:
        writer.close()


def first_byte_ms(key, **fields):
    began = time.monotonic()
    connection = chat(key, stream=True, **fields)
    response = connection.getresponse()
    response.read(1)
    elapsed = time.monotonic() - began
    if not fields:
        response.read()
    response.close()
    connection.close()
    return elapsed * 1000


def cancel_ms(key):
    connection = chat(key, delay=600)
    eventually(lambda: result(chat(key, echo=True))["generating"] == 1)
    began = time.monotonic()
    connection.close()
    while result(chat(key, echo=True))["generating"]:
        pass
    return (time.monotonic() - began) * 1000


up("far", f"model: org/m, replicas: 1, concurrency: {STREAMS}", "r1")
far = new_key("far", "app")
# An abandoned stream closes its connection, so the next request needs a new one. The gateway opens that ahead of the
# request, unless the engine keeps no connection alive.
for kind, fields in {"pooled": {}, "new": {"hold": 600}, "cold": {"hold": 600, "close": True}}.items():
    times = [first_byte_ms(far, **fields) for _ in range(60)][10:]
    report(f"ms to the first byte at {os.environ['RTT_MS']} ms, {kind} connection", round(statistics.median(times), 1))
report("ms of a ping on the same link", max(member.get("rtt_ms") or 0 for member in shown("member", "list")["items"]))
report("ms until a cancellation is seen", round(cancel_ms(far)))
if os.environ["RTT_MS"] == "0":
    compare_cpu()
    asyncio.run(hold_streams(far))
