"""Commands and ports of a running task, over the WebSocket of `/v1/tasks/{id}/stream`."""

import base64
import json
import logging
import os
import selectors
import socket
import ssl
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Self

from ._http import Connection
from .errors import CausewayError, Unreachable, WaitTimeout

PIECE_BYTES = 64 << 10
# The node sends a ping after 20 s without data, so it has missed three.
SILENCE_SECONDS = 65.0
BINARY, CLOSE = 2, 8
STDIN, STDOUT, STDERR, EXIT, START = 0, 1, 2, 3, 6
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class Stream:
    """A WebSocket that never blocks, so that one thread serves both directions: a TLS socket allows no second one."""

    def __init__(self, link: socket.socket, received: bytes) -> None:
        link.setblocking(False)
        self.link, self.has_ended = link, False
        self._received, self.unsent = bytearray(received), bytearray()
        self._heard = time.monotonic()

    def send(self, data: bytes) -> None:
        """Queues at most 64 KiB. No data ends this direction."""
        size, mask = len(data), os.urandom(4)
        length = bytes([0x80 | size]) if size < 126 else b"\xfe" + struct.pack(">H", size) if size < 65536 else None
        masked = int.from_bytes(data) ^ int.from_bytes((mask * (size // 4 + 1))[:size])
        self.unsent += b"\x82" + (length or b"\xff" + struct.pack(">Q", size)) + mask + masked.to_bytes(size)

    def flush(self) -> None:
        # Reading reports a broken connection, with its reason.
        with suppress(OSError):
            while self.unsent:
                del self.unsent[: self.link.send(self.unsent[:PIECE_BYTES])]

    def receive(self) -> bytes:
        """Returns bytes that have arrived, or none if it would have to wait. Sets `has_ended` after the last."""
        while not self.has_ended:
            if message := self._message():
                kind, payload = message
                if kind == CLOSE:
                    raise Unreachable(f"the stream was closed: {payload[2:].decode(errors='replace')}")
                self.has_ended = kind == BINARY and not payload
                # A proxy may split a message. Its later parts have kind 0.
                if kind in (0, BINARY) and payload:
                    return payload
                continue
            try:
                piece = self.link.recv(PIECE_BYTES)
            except WOULD_BLOCK:
                if time.monotonic() - self._heard >= SILENCE_SECONDS:
                    raise Unreachable("the node has not responded for a minute") from None
                break
            except OSError as error:
                raise Unreachable(f"the stream broke: {error}") from error
            if not piece:
                raise Unreachable("the node has closed the stream")
            self._received += piece
            self._heard = time.monotonic()
        return b""

    def _message(self) -> tuple[int, bytes] | None:
        data = self._received
        start = {126: 4, 127: 10}.get(data[1], 2) if len(data) >= 2 else 2
        if len(data) < start or len(data) < (end := start + int.from_bytes(data[2:start] or data[1:2])):
            return None
        message = data[0] & 15, bytes(data[start:end])
        del data[:end]
        return message


@contextmanager
def _open(connection: Connection, path: str, target: str, rank: int) -> Iterator[Stream]:
    key = base64.b64encode(os.urandom(16)).decode()
    headers = {"Connection": "upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": key}
    with connection.open("GET", path + "/stream", params={"target": target, "rank": rank}, headers=headers) as response:
        if response.status_code != 101:
            raise CausewayError(f"expected a WebSocket, but the response has status {response.status_code}")
        upgraded, early = response.extensions["network_stream"], b""
        # The client may have read the first bytes together with the response.
        with suppress(Exception):
            early = upgraded.read(1 << 20, timeout=0)
        yield Stream(upgraded.get_extra_info("socket"), early)


def _wait(events: dict[socket.socket, tuple[bool, bool]], timeout: float | None) -> None:
    """Waits until one of the sockets can be read or written, as its pair of flags asks."""
    with selectors.DefaultSelector() as selector:
        for link, (reads, writes) in events.items():
            if reads or writes:
                selector.register(link, selectors.EVENT_READ * reads | selectors.EVENT_WRITE * writes)
        selector.select(timeout)


def execute(
    connection: Connection, path: str, command: str | Sequence[str], data: bytes, rank: int, timeout: float | None
) -> subprocess.CompletedProcess[bytes]:
    words = ["sh", "-c", command] if isinstance(command, str) else list(command)
    inputs = ((STDIN, data[at : at + PIECE_BYTES]) for at in range(0, len(data), PIECE_BYTES))
    frames = [(START, json.dumps({"command": words}).encode()), *inputs, (STDIN, b"")][::-1]
    deadline = None if timeout is None else time.monotonic() + timeout
    received, outputs = bytearray(), {STDOUT: bytearray(), STDERR: bytearray()}
    with _open(connection, path, "exec", rank) as stream:
        while not stream.has_ended:
            if frames and not stream.unsent:
                kind, payload = frames.pop()
                stream.send(struct.pack(">BI", kind, len(payload)) + payload)
            stream.flush()
            received += (piece := stream.receive())
            while len(received) >= 5 and len(received) >= (end := 5 + int.from_bytes(received[1:5])):
                if received[0] == EXIT:
                    return subprocess.CompletedProcess(words, received[5], *map(bytes, outputs.values()))
                outputs.get(received[0], bytearray()).extend(received[5:end])
                del received[:end]
            left = None if deadline is None else deadline - time.monotonic()
            if left is not None and left <= 0:
                raise WaitTimeout(f"the command did not end within {timeout} s, and was sent SIGHUP")
            if not piece and not stream.has_ended:
                pause = min(left or SILENCE_SECONDS, SILENCE_SECONDS)
                _wait({stream.link: (True, bool(frames or stream.unsent))}, pause)
    raise CausewayError("the run has ended before the command")


class Forward:
    """A port on this machine's loopback address that leads to a port of a run, until it is closed."""

    def __init__(self, connection: Connection, path: str, port: int, local_port: int, rank: int) -> None:
        # Fails now if the task cannot be entered. The port may open later.
        with _open(connection, path, "exec", rank):
            pass
        self._open = partial(_open, connection, path, str(port), rank)
        self._listener = socket.create_server(("127.0.0.1", local_port))
        self._listener.setblocking(False)
        # Becomes readable when the other end is closed, which wakes every thread.
        self._closed, self._closer = socket.socketpair()
        self.port: int = self._listener.getsockname()[1]
        """The port on 127.0.0.1."""
        self._accepting = _spawn(self._accept)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops listening, and ends the open connections."""
        self._closer.close()
        self._accepting.join()

    def _is_open(self) -> bool:
        return self._closer.fileno() >= 0

    def _accept(self) -> None:
        relays: list[threading.Thread] = []
        with self._closed:
            with self._listener:
                while self._is_open():
                    _wait({self._listener: (True, False), self._closed: (True, False)}, None)
                    with suppress(OSError):
                        relays = [
                            *filter(threading.Thread.is_alive, relays),
                            _spawn(self._serve, self._listener.accept()[0]),
                        ]
            for relay in relays:
                relay.join()

    def _serve(self, local: socket.socket) -> None:
        try:
            with local, self._open() as stream, suppress(ConnectionError):
                self._relay(local, stream)
        except CausewayError as error:
            logging.getLogger("causeway").warning("a forwarded connection failed: %s", error)

    def _relay(self, local: socket.socket, stream: Stream) -> None:
        local.setblocking(False)
        local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        output, has_input, has_output = b"", True, True
        while self._is_open():
            if has_input and not stream.unsent:
                with suppress(BlockingIOError):
                    stream.send(piece := local.recv(PIECE_BYTES))
                    has_input = bool(piece)
            stream.flush()
            if output := output or stream.receive():
                with suppress(BlockingIOError):
                    output = output[local.send(output) :]
                    continue
            elif stream.has_ended and has_output:
                has_output = False
                with suppress(OSError):
                    local.shutdown(socket.SHUT_WR)
            if not (has_input or has_output or stream.unsent):
                return
            of_local = (has_input and not stream.unsent, bool(output))
            of_run = (has_output and not output, bool(stream.unsent))
            _wait({local: of_local, stream.link: of_run, self._closed: (True, False)}, SILENCE_SECONDS)


def _spawn(work: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread
