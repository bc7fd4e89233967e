"""Plain machines that join as workers: one for each rank, and a spare."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

from machines import HEAD, Machine
from regions import Region
from shell import wait_for
from sites.base import PRICE, Disruption, Site
from sites.images import IMAGE, Registry

POOL = "rack"
REBOOT_S = 20
REGISTRY_OUTAGE_S = 30


class Workers(Site):
    def __init__(self, provider: Region, folder: Path, planned: list[str], pytorch: Path | None) -> None:
        super().__init__(provider, folder, planned, pytorch)
        self.machines: dict[str, Machine] = {}
        self.joined = 0
        self.registry = Registry(folder / "images")

    def start(self) -> None:
        with self.provider.config.open("a") as config:
            config.write(f'\n[adapters.remote]\nlisten = "{HEAD}:7491"\n')
        self.provider.restart()

        if "registry" in self.planned:
            self.registry.create()
        for _ in range(self.ranks + 1):
            self.add_worker()
        self.provider.run("pool", "change", POOL, *PRICE, "--spot-discount", 50)

    def stop(self) -> None:
        for machine in self.machines.values():
            machine.kill_processes()

    def task_fields(self) -> dict[str, Any]:
        fields: dict[str, Any] = {}
        if "time_limit" in self.planned:
            # A pool of workers has no time limit, so the task continues after its own.
            fields["max_runtime"] = f"{self.time_limit_minutes()}m"
            fields["retry"] = {"on_exit": [75], "max_attempts": 20}
        if "preempt" in self.planned:
            fields["capacity"] = "spot"
        if "registry" in self.planned:
            fields["image"] = IMAGE
        return fields

    def add_worker(self) -> None:
        self.joined += 1
        machine = Machine(self.joined, self.folder)
        self.machines[machine.name] = machine

        token = self.provider.json("worker", "invite", "--pool", POOL)["token"]
        size = ["--cores", "1", "--memory", "4G", "--storage", "2G"]
        machine.spawn(self.provider.program, "worker", "join", token, "--dir", machine.folder, "--foreground", *size)
        self.wait_until_ready(machine)

        if settings := self.local_settings(machine):
            machine.kill_processes()
            with (machine.folder / "worker.toml").open("a") as config:
                config.write(settings)
            self.boot(machine)

    def local_settings(self, machine: Machine) -> str:
        readable = [str(self.pytorch)] if self.pytorch else []
        engine = ""
        if "registry" in self.planned:
            readable.append("/usr")
            engine = f'image_engine = "{self.registry.engine(machine.name)}"\n'
        shared = f'shared_dir = "{self.shared}"\n' if self.shared else ""
        return (f"readable = {json.dumps(readable)}\n{engine}" if readable else "") + shared

    def boot(self, machine: Machine) -> None:
        machine.connect()
        machine.spawn(self.provider.program, "worker", "run", "--dir", machine.folder)
        self.wait_until_ready(machine)

    def wait_until_ready(self, machine: Machine) -> None:
        name = machine.name
        wait_for(f"worker {name}", lambda: self.provider.json("worker", "show", name)["state"] == "ready")
        wait_for(
            f"the system call filter of worker {name}",
            lambda: "system calls are filtered (seccomp)" in self.provider.json("worker", "show", name)["notes"],
        )

    @contextmanager
    def die(self, host: str) -> Iterator[None]:
        self.machines[host].cut_power()
        yield
        self.boot(self.machines[host])

    @contextmanager
    def reboot(self, host: str) -> Iterator[None]:
        machine = self.machines[host]
        machine.run(self.provider.program, "host", "shutdown", "--worker-dir", machine.folder)
        machine.kill_processes()
        time.sleep(REBOOT_S)

        # After a real reboot, the new boot id ends the shutdown.
        machine.run(self.provider.program, "host", "shutdown", "--cancel", "--worker-dir", machine.folder)
        self.boot(machine)
        yield

    @contextmanager
    def drain(self, host: str) -> Iterator[None]:
        self.provider.run("worker", "drain", host, "--deadline", "now")
        yield
        self.provider.run("worker", "uncordon", host)

    @contextmanager
    def replace(self, host: str) -> Iterator[None]:
        self.machines.pop(host).kill_processes()
        self.provider.run("worker", "remove", host, "--force", "--yes")
        self.add_worker()
        yield

    @contextmanager
    def preempt(self) -> Iterator[None]:
        self.provider.run("run", "--no-workdir", "--name", "urgent", "--ranks", len(self.machines), "--", "sleep", 5)
        yield

    def time_limit_minutes(self) -> int:
        """It applies to every run, so it must outlast the other disruptions."""
        return 8 if self.pytorch else 5

    def time_limit(self) -> Disruption:
        return nullcontext()

    def registry_down(self) -> Disruption:
        return self.pull_during_outage()

    @contextmanager
    def pull_during_outage(self) -> Iterator[None]:
        """The job has to move to a new server, which lacks the image."""
        self.registry.stop()
        old, drained, *_ = self.machines
        with self.drain(drained), self.replace(old):
            time.sleep(REGISTRY_OUTAGE_S)
            self.registry.start()
            yield
