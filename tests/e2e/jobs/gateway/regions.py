"""Load reaches every replica, and no request fails after a region falls silent or is killed."""

import os
import signal
from collections import Counter

from common import chat, new_key, node_pid, result, up

# A replica takes twice its `concurrency`.
SLOTS = 4


def replicas(**fields):
    responses = [connection.getresponse() for connection in [chat(key, delay=0.5, **fields) for _ in range(12)]]
    assert all(response.status == 200 and b'"error"' not in response.read() for response in responses)
    return {response.headers["X-Causeway-Replica"] for response in responses}


def fill(count):
    """Takes every slot of `count` replicas. With a slot to spare, the router could leave out the most distant one."""
    connections = [chat(key, stream=True, hold=600) for _ in range(count * SLOTS)]
    responses = [connection.getresponse() for connection in connections]
    assert all(response.status == 200 for response in responses)
    names = [response.headers["X-Causeway-Replica"] for response in responses]
    assert list(Counter(names).values()) == [SLOTS] * count, names

    # Each replica also completes a request, in the only free slot.
    for name in set(names):
        connections[names.index(name)].close()
        assert result(chat(key))["response"]["X-Causeway-Replica"] == name
        connections.append(chat(key, stream=True, hold=600))
        responses.append(connections[-1].getresponse())

    for connection in connections:
        connection.close()
    return set(names)


up("m", "model: org/m, replicas: 3, concurrency: 2")
key = new_key("m", "app")
fill(3)
os.kill(node_pid(2), signal.SIGSTOP)
try:
    served = replicas()
    assert served <= fill(2)
finally:
    os.kill(node_pid(2), signal.SIGKILL)
os.kill(node_pid(1), signal.SIGKILL)
assert len(replicas(stream=True)) == 1
result(chat(key))
