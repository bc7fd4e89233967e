"""Servers as network namespaces on one bridge. Everything here runs inside the marathon's own namespaces."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from shell import Word, run, spawn, wait_for

SUBNET = "10.77.0"
# The address of the nodes, of Slurm's controller and of the image registry.
HEAD = f"{SUBNET}.254"
# A private mount covers it.
NAMESPACES = Path("/run/netns")


def create_network(folder: Path) -> None:
    run("hostname", "head")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "name", "switch", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
    run("ip", "address", "add", f"{HEAD}/24", "dev", "switch")

    hosts = folder / "hosts"
    servers = "".join(f"{SUBNET}.{number} s{number}\n" for number in range(1, 254))
    hosts.write_text(f"127.0.0.1 localhost\n{HEAD} head\n{servers}")
    run("mount", "--bind", hosts, "/etc/hosts")

    NAMESPACES.mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "tmpfs", NAMESPACES)


def kill(pid: int) -> None:
    """On cgroup v1, a frozen process does not die until it is thawed."""
    with contextlib.suppress(OSError):
        groups = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
        os.kill(pid, signal.SIGKILL)
        for _, controllers, group in (line.split(":", 2) for line in groups):
            if controllers == "freezer" and "causeway" in group:
                Path(f"/sys/fs/cgroup/freezer{group}/freezer.state").write_text("THAWED")


class Machine:
    def __init__(self, number: int, folder: Path) -> None:
        self.name = f"s{number}"
        self.folder = folder / self.name
        self.log = folder / f"{self.name}.log"

        network = NAMESPACES / f"{self.name}.net"
        names = NAMESPACES / f"{self.name}.uts"
        network.touch()
        names.touch()
        self.namespaces = [f"--net={network}", f"--uts={names}"]
        run("unshare", *self.namespaces, "hostname", self.name)
        self.network_id = network.stat().st_ino

        self.run("ip", "link", "add", "name", "eth0", "type", "veth", "peer", "name", self.name, "netns", os.getpid())
        self.run("ip", "address", "add", f"{SUBNET}.{number}/24", "dev", "eth0")
        self.run("ip", "link", "set", "lo", "up")
        self.run("ip", "link", "set", "eth0", "up")
        self.connect()

    def run(self, *words: Word) -> str:
        return run("nsenter", *self.namespaces, *words)

    def spawn(self, *words: Word) -> subprocess.Popen[bytes]:
        return spawn(self.log, "nsenter", *self.namespaces, *words)

    def connect(self) -> None:
        run("ip", "link", "set", "dev", self.name, "master", "switch", "up")

    def cut_power(self) -> None:
        """The machine falls silent: its peers' connections are not closed."""
        run("ip", "link", "set", "dev", self.name, "down")
        self.kill_processes()

    def kill_processes(self) -> None:
        def kill_round() -> bool:
            pids = self.processes()
            # No process may live to report the death of another.
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            for pid in pids:
                kill(pid)
            return not pids

        wait_for(f"the processes of {self.name} to die", kill_round)

    def processes(self) -> list[int]:
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "ns/net").stat().st_ino == self.network_id:
                    found.append(int(process.name))
        return found
