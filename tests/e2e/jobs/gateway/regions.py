"""Load reaches every replica, and no request fails after a region falls silent or is killed."""

import os
import signal

from common import chat, eventually, new_key, node_pid, result, up


def replicas(**fields):
    responses = [connection.getresponse() for connection in [chat(key, delay=0.5, **fields) for _ in range(12)]]
    assert all(response.status == 200 and b'"error"' not in response.read() for response in responses)
    return {response.headers["X-Causeway-Replica"] for response in responses}


up("m", "model: org/m, replicas: 3, concurrency: 2")
key = new_key("m", "app")
eventually(lambda: len(replicas()) == 3 and len(replicas(stream=True)) == 3)
os.kill(node_pid(2), signal.SIGSTOP)
try:
    replicas()
finally:
    os.kill(node_pid(2), signal.SIGKILL)
os.kill(node_pid(1), signal.SIGKILL)
assert len(replicas(stream=True)) == 1
result(chat(key))
