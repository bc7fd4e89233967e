"""Finds the active node of a region that has a standby. The addresses are remembered in the same files as the CLI's."""

import hashlib
import os
import queue
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

import httpx

ADDRESSES_HEADER = "causeway-addresses"
STANDBY_HEADER = "causeway-standby"
LOOPBACK = ("127.0.0.1", "localhost", "::1")
# How long to wait if neither node responds. In a planned switch, both ports can be closed for a moment.
SWITCH_SECONDS = 3.0
PROBE_SECONDS = 4.0
LEARN_SECONDS = 15.0
URLS_MAX = 8


def _liveness(url: str) -> httpx.Request:
    """A request without credentials."""
    return httpx.Request("GET", f"{url}/livez", extensions={"timeout": httpx.Timeout(PROBE_SECONDS).as_dict()})


class Nodes:
    """What is known about the region of the node at `selected`."""

    def __init__(self, selected: httpx.URL) -> None:
        self.selected = str(selected).rstrip("/")
        self.urls: list[str] = []
        self._active: str | None = None
        self._learned_at = time.monotonic()
        self._file: Path | None = None
        # Without the file, a program begins with the selected node alone.
        with suppress(OSError, RuntimeError, ValueError):
            state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state")
            self._file = state / "causeway/addresses" / hashlib.sha256(self.selected.encode()).hexdigest()
            self.urls = self._file.read_text().split()

    def learn(self, url: str, response: httpx.Response) -> None:
        """Takes the addresses from a response of the node at `url`."""
        self._learned_at = time.monotonic()
        if (listed := response.headers.get(ADDRESSES_HEADER)) is not None:
            urls = [one for one in (one.strip().rstrip("/") for one in listed.split(",")) if self._is_usable(one)]
        # An error may come from a proxy. If the selected node was removed, the other one is still needed.
        elif response.is_success and url == self.selected:
            urls = []
        else:
            return
        if urls[:URLS_MAX] != self.urls:
            self.urls = urls[:URLS_MAX]
            self._save()

    def _is_usable(self, url: str) -> bool:
        """Whether the token may be sent there: with TLS, or on this machine if the selected node is."""
        try:
            parsed = httpx.URL(url)
        except httpx.InvalidURL:
            return False
        return httpx.URL(self.selected).host in LOOPBACK if parsed.host in LOOPBACK else parsed.scheme == "https"

    def _save(self) -> None:
        if self._file is None:
            return
        with suppress(OSError):
            self._file.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile("w", dir=self._file.parent, delete=False) as draft:
                draft.write("\n".join(self.urls))
            os.replace(draft.name, self._file)

    def refresh(self, http: httpx.Client) -> None:
        """Notices a standby that is added while a stream is open. Call this often."""
        if not self.urls and time.monotonic() > self._learned_at + LEARN_SECONDS:
            self._learned_at = time.monotonic()
            with suppress(httpx.HTTPError):
                self.learn(self.selected, http.send(_liveness(self.selected)))

    def lost(self) -> None:
        """Makes the next request search for the active node."""
        self._active = None

    def active(self, http: httpx.Client, deadline: float) -> str:
        """The URL of the active node, or the selected one if none has become active by `deadline`."""
        give_up = time.monotonic() + SWITCH_SECONDS
        while self.urls:
            if (active := self._active) is not None:
                return active
            urls = {self.selected, *self.urls}
            roles: queue.SimpleQueue[tuple[str, str]] = queue.SimpleQueue()
            for url in urls:
                threading.Thread(target=self._probe, args=(http, url, roles), daemon=True).start()
            for _ in urls:
                url, role = roles.get()
                if role == "active":
                    self._active = url
                    return url
                if role == "standby":
                    give_up = deadline
            if time.monotonic() >= min(give_up, deadline):
                break
            time.sleep(0.2)
        return self.selected

    def _probe(self, http: httpx.Client, url: str, roles: "queue.SimpleQueue[tuple[str, str]]") -> None:
        """Reports the role of the node at `url`."""
        role = "unknown"
        # A probe may outlive its client, whose closing raises RuntimeError here.
        try:
            with suppress(httpx.HTTPError, httpx.InvalidURL, RuntimeError):
                response = http.send(_liveness(url))
                # Without TLS, any program may have taken a remembered port.
                is_ours = url == self.selected or url.startswith("https://") or ADDRESSES_HEADER in response.headers
                if STANDBY_HEADER in response.headers:
                    role = "standby"
                elif is_ours and response.is_success:
                    role = "active"
        finally:
            roles.put((url, role))
