"""Measures echo, prompt and copy times into the task `job`. The copies are compared with OpenSSH's own server."""

import asyncio
import getpass
import json
import os
import socket
import statistics
import subprocess
import sys
import threading
import time

RTT = int(sys.argv[1]) / 1000
MIB = int(os.environ.get("MIB", "256"))
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}


async def delay(reader, writer):
    """Copies with half the round trip's delay."""
    loop = asyncio.get_running_loop()
    while data := await reader.read(1 << 20):
        loop.call_later(RTT / 2, writer.write, data)
    loop.call_later(RTT / 2, writer.close)


async def long_link(listener, port):
    async def relay(reader, writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port, limit=1 << 22)
        await asyncio.gather(delay(reader, far_writer), delay(far_reader, writer), return_exceptions=True)

    await (await asyncio.start_server(relay, sock=listener, limit=1 << 22)).serve_forever()


def seconds(*command):
    began = time.monotonic()
    subprocess.run(command, check=True)
    return time.monotonic() - began


def prompt_ms(*command):
    began = time.monotonic()
    with subprocess.Popen(command, **PIPES) as shell:
        shown = b""
        while not shown.endswith((b"$ ", b"# ")):
            shown += shell.stdout.read(4096) or sys.exit(f"no prompt: {shown}")
        shell.terminate()
        return round((time.monotonic() - began) * 1000)


def echo_ms(goes_on):
    times = []
    with subprocess.Popen(["causeway", "exec", "job", "--tty", "--", "cat"], **PIPES) as cat:
        while goes_on(len(times)):
            began = time.monotonic()
            cat.stdin.write(b"x")
            cat.stdout.read(1)
            times.append((time.monotonic() - began) * 1000)
            time.sleep(0.01)
        cat.terminate()
    return {"median": round(statistics.median(times[1:]), 1), "p90": round(statistics.quantiles(times[1:], n=10)[8], 1)}


with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
subprocess.run("ssh-keygen -q -t ed25519 -N '' -f key; mkdir -p /run/sshd", shell=True, check=True)
options = [f"-oAuthorizedKeysFile={os.getcwd()}/key.pub", "-oStrictModes=no", "-oSubsystem=sftp internal-sftp"]
sshd = ["/usr/sbin/sshd", "-D", "-f/dev/null", f"-h{os.getcwd()}/key", f"-oListenAddress=127.0.0.1:{port}", *options]
with subprocess.Popen([*sshd, "-oPidFile=none"]) as server, open("data", "wb") as data:
    try:
        data.write(os.urandom(MIB << 20))
        if RTT:
            listener = socket.create_server(("127.0.0.1", 0))
            threading.Thread(target=asyncio.run, args=[long_link(listener, port)], daemon=True).start()
            port = listener.getsockname()[1]
        through = ["scp", "-q", "-Fconfig", "data", "job.causeway:"]
        direct = ["scp", "-q", "-F/dev/null", "-ikey", f"-P{port}", "-oStrictHostKeyChecking=no"]
        direct += ["-oUserKnownHostsFile=/dev/null", "data", f"{getpass.getuser()}@127.0.0.1:{os.getcwd()}/copy"]
        result = {"rtt_ms": RTT * 1000, "echo_ms": echo_ms(lambda count: count < 100)}
        for name, command in {"exec": "causeway exec job --tty", "ssh": "ssh -Fconfig -tt job.causeway"}.items():
            result[f"{name}_prompt_ms"] = statistics.median(prompt_ms(*command.split()) for _ in range(5))
        rounds = [(MIB / seconds(*through), MIB / seconds(*direct)) for _ in range(3)]
        result["scp_mib_s"], result["direct_mib_s"] = (
            round(statistics.median(one), 1) for one in zip(*rounds, strict=True)
        )
        with subprocess.Popen(through) as copy:
            result["echo_during_copy_ms"] = echo_ms(lambda count: copy.poll() is None or count < 3)
        print(json.dumps(result))
    finally:
        server.terminate()
