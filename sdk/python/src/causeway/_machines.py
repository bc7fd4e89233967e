"""A project's rented machines."""

import math
import os
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self
from urllib.parse import quote

from ._http import Connection, Outage
from ._quotes import Confirm, start_quoted
from .errors import ApiError, CausewayError, MachineFailed, WaitTimeout
from .models import Json

POLL_SECONDS_MIN = 0.3
POLL_SECONDS_MAX = 5.0
CHANGING = ("creating", "starting", "stopping", "resizing", "deleting")

SshKey = str | os.PathLike[str]
"""A public key as text, or the `Path` of a file that has one."""


@dataclass(frozen=True)
class Machine:
    """A machine, as its region last reported it. Prices are in millionths of `currency`, for the ordered size."""

    id: str
    name: str
    region: str
    pool: str
    state: str
    reason: str | None
    notice: str | None
    chip_model: str | None
    chips: float
    cores: float
    memory_bytes: int
    storage_bytes: int
    login: str | None
    addresses: list[str]
    price_hour_micro: int
    stopped_hour_micro: int
    currency: str
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        size = raw["size"]
        return cls(
            id=raw["id"],
            name=raw["name"],
            region=raw["region"],
            pool=raw["pool"],
            state=raw["state"],
            reason=raw.get("reason"),
            notice=raw.get("notice"),
            chip_model=raw.get("chip_model"),
            chips=size["chip_milli"] / 1000,
            cores=size["cpu_milli"] / 1000,
            memory_bytes=size["memory_bytes"],
            storage_bytes=size["storage_bytes"],
            login=raw.get("login"),
            addresses=raw["addresses"],
            price_hour_micro=raw["price_hour_micro"],
            stopped_hour_micro=raw["stopped_hour_micro"],
            currency=raw["currency"],
            raw=raw,
        )

    @property
    def changing(self) -> bool:
        """Whether it is being created, started, stopped, resized or deleted."""
        return self.state in CHANGING

    @property
    def failed(self) -> bool:
        """Whether its last change failed, or it is failed or lost. `reason` says why."""
        return bool(self.raw["last_change_failed"]) or self.state in ("failed", "lost")


class Machines:
    """The calls of `Client.machines`. Iterating over it yields the project's machines.

    A machine is given as a `Machine`, or by its name or id. Unless `wait` is false, each change waits until it is over
    and raises `MachineFailed` if it failed. After `timeout` seconds it raises `WaitTimeout`, and the change continues.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def __iter__(self) -> Iterator[Machine]:
        params: Json = {}
        while True:
            page = self._connection.call("GET", "/v1/machines", params=params)
            yield from map(Machine.parse, page["items"])
            if not page.get("next_page_token"):
                return
            params = {"page_token": page["next_page_token"]}

    def create(
        self,
        name: str,
        *,
        gpus: str | int | None = None,
        cores: float | None = None,
        memory_gib: float | None = None,
        disk_gib: float | None = None,
        image: str | None = None,
        ssh_keys: SshKey | Sequence[SshKey] = (),
        region: str | None = None,
        pool: str | None = None,
        dry_run: bool = False,
        wait: bool = True,
        timeout: float | None = None,
        confirm: Confirm | None = None,
    ) -> Machine:
        """Rents a machine, which is charged until it is deleted. `dry_run` only returns its place and price.

        `gpus` is `MODEL:COUNT` or a count. Only the given `ssh_keys` can log in; none is added by default.
        """
        size = _size(gpus, cores, memory_gib, disk_gib)
        body = {"name": name, **size, "image": image, "ssh_keys": _key_lines(ssh_keys), "region": region, "pool": pool}

        if dry_run:
            return Machine.parse(self._connection.call("POST", "/v1/machines", json=body, params={"dry_run": True}))

        machine = Machine.parse(start_quoted(self._connection, "/v1/machines", body, confirm))
        return self._outcome(machine, timeout) if wait else machine

    def get(self, machine: Machine | str) -> Machine:
        """Asks a machine's region for its state."""
        return Machine.parse(self._connection.call("GET", _path(machine)))

    def start(self, machine: Machine | str, *, wait: bool = True, timeout: float | None = None) -> Machine:
        """Switches a stopped machine on."""
        return self._power(machine, "start", wait, timeout)

    def stop(self, machine: Machine | str, *, wait: bool = True, timeout: float | None = None) -> Machine:
        """Switches a machine off. It keeps its disk, and costs `stopped_hour_micro`."""
        return self._power(machine, "stop", wait, timeout)

    def restart(self, machine: Machine | str, *, wait: bool = True, timeout: float | None = None) -> Machine:
        """Reboots a machine."""
        return self._power(machine, "restart", wait, timeout)

    def resize(
        self,
        machine: Machine | str,
        *,
        gpus: str | int | None = None,
        cores: float | None = None,
        memory_gib: float | None = None,
        disk_gib: float | None = None,
        dry_run: bool = False,
        wait: bool = True,
        timeout: float | None = None,
    ) -> Machine:
        """Changes the given parts of its size, at its pool's current price. `dry_run` only returns size and price."""
        body = _size(gpus, cores, memory_gib, disk_gib)

        resized = Machine.parse(self._connection.call("PATCH", _path(machine), json=body, params={"dry_run": dry_run}))
        return self._outcome(resized, timeout) if wait and not dry_run else resized

    def delete(self, machine: Machine | str, *, wait: bool = True, timeout: float | None = None) -> None:
        """Deletes a machine and its disk."""
        deleting = Machine.parse(self._connection.call("DELETE", _path(machine)))
        if not wait:
            return

        last = self._settled(deleting, timeout)
        if last and last.state != "deleted":
            raise _failure(last)

    def wait(self, machine: Machine | str, *, timeout: float | None = None) -> Machine:
        """Waits until a machine's current change is over. Raises `MachineFailed` if that failed or it is gone."""
        return self._outcome(self.get(machine), timeout)

    def _power(self, machine: Machine | str, verb: str, wait: bool, timeout: float | None) -> Machine:
        changed = Machine.parse(self._connection.call("POST", f"{_path(machine)}/{verb}", json={}))
        return self._outcome(changed, timeout) if wait else changed

    def _outcome(self, machine: Machine, timeout: float | None) -> Machine:
        last = self._settled(machine, timeout)
        if last is None or last.state == "deleted":
            raise MachineFailed(f"machine {machine.name} was deleted")
        if last.failed:
            raise _failure(last)
        return last

    def _settled(self, machine: Machine, timeout: float | None) -> Machine | None:
        """Polls, also through an outage of the node, until no change is in progress. `None` if the machine is gone."""
        began = time.monotonic()
        deadline = math.inf if timeout is None else began + timeout
        pause = POLL_SECONDS_MIN
        outage = Outage()

        while machine.changing:
            left = deadline - time.monotonic()
            if left <= 0:
                why = f": {machine.reason}" if machine.reason else ""
                raise WaitTimeout(f"machine {machine.name} is still {machine.state} after {timeout} s{why}")
            time.sleep(min(pause, left))

            try:
                machine = self.get(machine)
            except CausewayError as error:
                if isinstance(error, ApiError) and error.code == "not_found":
                    return None
                pause = outage.pause(error)
            else:
                pause = min(POLL_SECONDS_MIN + (time.monotonic() - began) / 10, POLL_SECONDS_MAX)

        return machine


def _path(machine: Machine | str) -> str:
    # A name can pass to a new machine, so the id is used where it is known.
    return "/v1/machines/" + quote(machine.id if isinstance(machine, Machine) else machine, safe="")


def _failure(machine: Machine) -> MachineFailed:
    return MachineFailed(f"machine {machine.name} is {machine.state}: {machine.reason or 'its last change failed'}")


def _size(gpus: str | int | None, cores: float | None, memory_gib: float | None, disk_gib: float | None) -> Json:
    return {
        "gpus": None if gpus is None else str(gpus),
        "cpu_milli": None if cores is None else round(cores * 1000),
        "memory_bytes": None if memory_gib is None else round(memory_gib * (1 << 30)),
        "storage_bytes": None if disk_gib is None else round(disk_gib * (1 << 30)),
    }


def _key_lines(keys: SshKey | Sequence[SshKey]) -> list[str]:
    """The lines of `authorized_keys` in the given texts and files."""
    lines: list[str] = []
    for key in [keys] if isinstance(keys, str | os.PathLike) else keys:
        try:
            text = key if isinstance(key, str) else Path(key).expanduser().read_text(encoding="utf-8-sig")
        except (OSError, ValueError) as error:
            raise CausewayError(f"cannot read the SSH key {key}: {error}") from error

        if "PRIVATE KEY-----" in text or text.startswith("PuTTY-User-Key-File"):
            raise CausewayError("ssh_keys has a private key; give the public one, whose file ends in .pub")

        lines += [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]
    return lines
