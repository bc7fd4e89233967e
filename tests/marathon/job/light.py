"""A stand-in for training that needs only the standard library. Each step depends on the state of every rank."""

import hashlib
import json
import os
import socket
import sys
import time
from pathlib import Path
from typing import TextIO

from loop import RANK, RANKS, train

MASTER = (os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"]))
CONNECT_TIMEOUT_S = 120
DEAD_PEER_MS = 10_000


def open_stream(connection: socket.socket) -> TextIO:
    """As with NCCL on InfiniBand, a dead server soon causes an error, but a hung process does not."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_NODELAY, socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
        connection.setsockopt(socket.IPPROTO_TCP, option, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, DEAD_PEER_MS)
    return connection.makefile("rw")


def connect() -> list[TextIO]:
    if RANK == 0:
        with socket.create_server(("", MASTER[1])) as server:
            return [open_stream(server.accept()[0]) for _ in range(RANKS - 1)]

    deadline = time.monotonic() + CONNECT_TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            return [open_stream(socket.create_connection(MASTER))]
        except ConnectionRefusedError:
            time.sleep(0.2)
    sys.exit("rank 0 does not listen")


def receive(peer: TextIO) -> list[int]:
    line = peer.readline()
    if not line:
        sys.exit("a peer closed its connection")
    return list(json.loads(line))


class Light:
    def __init__(self) -> None:
        self.peers = connect()
        self.shard = RANK

    def send(self, values: list[int]) -> None:
        for peer in self.peers:
            print(json.dumps(values), file=peer, flush=True)

    def all_reduce(self, values: list[int]) -> list[int]:
        if RANK > 0:
            self.send(values)
            return receive(self.peers[0])

        sums = [sum(column) for column in zip(values, *map(receive, self.peers), strict=True)]
        self.send(sums)
        return sums

    def step(self, number: int) -> None:
        total = self.all_reduce([self.shard])
        self.shard = int(hashlib.sha256(f"{number} {total} {self.shard}".encode()).hexdigest(), 16)

    def save(self, folder: Path) -> None:
        (folder / f"shard-{RANK}").write_text(self.weights())

    def load(self, folder: Path) -> None:
        self.shard = int((folder / f"shard-{RANK}").read_text(), 16)

    def weights(self) -> str:
        return f"{self.shard:064x}"


if __name__ == "__main__":
    train(Light())
