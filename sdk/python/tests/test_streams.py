"""Commands and ports of a running task, against the node of test_live.py."""

import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from causeway import ApiError, Client, WaitTimeout

# Greets first, then returns what it has received in upper case.
SERVER = """
import socket
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
while True:
    with listener.accept()[0] as link:
        link.sendall(b"hello ")
        link.sendall(link.makefile("rb").read().upper())
"""


def test_commands_and_ports_of_a_running_task():
    with Client() as client:
        task = client.submit({"name": "entered", "command": ["python3", "-c", SERVER], "env": {"WORD": "好"}})
        deadline = time.monotonic() + 60
        while not (port := client.logs(task, stream="stdout")).endswith("\n"):
            assert time.monotonic() < deadline
            time.sleep(0.1)

        done = client.exec(task, "echo $WORD; echo wrong >&2; exit 9")
        assert (done.returncode, done.stdout.decode(), done.stderr) == (9, "好\n", b"wrong\n")
        data = os.urandom(12 << 20)
        assert client.exec("entered", ["cat"], input=data).stdout == data
        with pytest.raises(WaitTimeout):
            client.exec(task, ["sleep", "600"], timeout=0.2)
        with pytest.raises(ApiError, match="no rank 1"):
            client.exec(task, ["true"], rank=1)

        with client.forward(task, int(port)) as forward:

            def exchange(text):
                with socket.create_connection(("127.0.0.1", forward.port), timeout=60) as link:
                    link.sendall(text)
                    link.shutdown(socket.SHUT_WR)
                    return link.makefile("rb").read()

            texts = [b"", b"a", b"b" * 3_000_000]
            assert list(ThreadPoolExecutor().map(exchange, texts)) == [b"hello " + text.upper() for text in texts]
        client.cancel(task)


def test_a_workspace_keeps_its_home_and_changes_between_starts(tmp_path):
    with Client() as client:
        assert client.workspaces.create("desk", 0.05, cpu=1, memory="256 MiB", timeout=60).state == "running"
        client.exec("desk", "echo kept > notes")
        with pytest.raises(ApiError, match="has not stopped"):
            client.workspaces.update("desk", cpu=2)
        assert client.workspaces.stop("desk").state == "stopped"
        assert client.workspaces.update("desk", cpu=None, env={"SEED": "7"}).spec["memory"] == "256 MiB"
        (tmp_path / "code").write_text("sent")
        client.workspaces.update("desk", workdir=tmp_path, max_runtime="1h")
        client.workspaces.start("desk", timeout=60)
        assert client.exec("desk", "echo $(cat notes) $SEED $(cat code)").stdout == b"kept 7 sent\n"
        assert client.workspaces.extend("desk", 3600).time_left_s > 3600
        assert [workspace.name for workspace in client.workspaces] == ["desk"]
        client.workspaces.delete("desk")
        assert not list(client.workspaces)
