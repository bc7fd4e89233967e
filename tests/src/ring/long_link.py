"""A link that delays and drops IP packets between two TUN devices, for kernels without netem.

Usage: long_link.py DEVICE DEVICE ROUND_TRIP_MS LOSS_PER_MILLION. Returns once the devices exist.
"""

import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
PACKETS_AT_ONCE = 64


def create(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
    return device


def forward(one: int, other: int, delay: float, loss: float) -> None:
    in_flight: deque[tuple[float, int, list[bytes]]] = deque()
    while True:
        wait = max(in_flight[0][0] - time.monotonic(), 0) if in_flight else None
        for source in select.select([one, other], [], [], wait)[0]:
            packets = []
            try:
                for _ in range(PACKETS_AT_ONCE):
                    packets.append(os.read(source, 2048))
            except BlockingIOError:
                pass
            in_flight.append((time.monotonic() + delay, one + other - source, packets))
        now = time.monotonic()
        while in_flight and in_flight[0][0] <= now:
            _, target, packets = in_flight.popleft()
            for packet in packets:
                try:
                    if random.random() >= loss:
                        os.write(target, packet)
                except OSError:
                    # The device is not up yet.
                    pass


if __name__ == "__main__":
    devices = create(sys.argv[1]), create(sys.argv[2])
    if os.fork() == 0:
        os.close(1)
        os.close(2)
        forward(*devices, int(sys.argv[3]) / 2000, int(sys.argv[4]) / 1e6)
