"""Counts the starts of runs, outside all regions: each run sends its name in a datagram."""

import socket
import threading
from collections import Counter


class Markers:
    def __init__(self) -> None:
        self.listener = socket.socket(type=socket.SOCK_DGRAM)
        self.listener.bind(("127.0.0.1", 0))
        self.received: list[str] = []
        threading.Thread(target=self.receive, daemon=True).start()

    def receive(self) -> None:
        while True:
            self.received.append(self.listener.recv(200).decode().strip())

    def command(self, name: str, then: str) -> list[str]:
        """A run's command. Its marker is `name/`, followed by its index if it is an element of an array."""
        port = self.listener.getsockname()[1]
        return ["bash", "-c", f"echo {name}/$CAUSEWAY_ARRAY_INDEX >/dev/udp/127.0.0.1/{port}; {then}"]

    def counts(self) -> Counter[str]:
        return Counter(self.received[:])

    def starts(self, name: str) -> int:
        return sum(marker.startswith(f"{name}/") for marker in self.received[:])
