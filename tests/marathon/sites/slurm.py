"""A real Slurm cluster, added with `causeway adapter add`: one node for each rank, and a spare."""

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from machines import HEAD, Machine
from regions import Region
from shell import Failure, Word, run, spawn, wait_for
from sites.base import PRICE, Site

REST = "127.0.0.1:6820"
REBOOT_S = 20


class Slurm(Site):
    user = "daemon"
    # Long enough for the adapter to read the partitions again, and for the origin to get the new catalogue.
    discovery_s = 45
    # Slurm may keep a job's nodes until it has noticed the dead one, which takes five minutes and more.
    recovery_timeout_s = 900

    def __init__(self, provider: Region, folder: Path, planned: list[str], pytorch: Path | None) -> None:
        super().__init__(provider, folder, planned, pytorch)
        self.machines: dict[str, Machine] = {}
        self.state = folder / "slurm"

    def start(self) -> None:
        self.start_cluster()
        self.add_adapter()

    def start_cluster(self) -> None:
        if not shutil.which("slurmctld"):
            raise Failure("Slurm is missing: install munge and slurm-wlm")

        for number in range(1, self.ranks + 2):
            machine = Machine(number, self.folder)
            self.machines[machine.name] = machine
        self.start_controller()
        for host in self.machines:
            self.boot(host)
        self.start_front_end()

        if self.pytorch:
            # The jobs' user may be unable to enter the folders above it.
            shared = self.folder / "pytorch"
            shared.mkdir()
            run("mount", "--bind", "--read-only", self.pytorch, shared)
            self.pytorch = shared

        scratch = self.folder / "scratch"
        scratch.mkdir()
        scratch.chmod(0o1777)
        if self.shared:
            shutil.chown(self.shared, self.user)

    def add_adapter(self) -> None:
        settings = ["--pool", "train", "--set", f"run_dir={self.folder}/scratch"]
        if self.shared:
            settings += ["--set", f"volumes_dir={self.shared}"]
        if self.pytorch:
            settings += ["--set", f'readable=["{self.pytorch}"]']
        self.provider.run("adapter", "add", "slurm", *self.connection_flags(), *settings, *PRICE)

    def connection_flags(self) -> list[Word]:
        return ["--url", f"http://{REST}", "--user", self.user, "--advertise", HEAD]

    def stop(self) -> None:
        for machine in self.machines.values():
            machine.kill_processes()
        if self.pytorch == self.folder / "pytorch":
            run("umount", "--lazy", self.folder / "pytorch")

    def start_controller(self) -> None:
        (self.state / "state").mkdir(parents=True)
        for key in (self.state / "munge.key", self.state / "jwt.key"):
            key.touch(0o600)
            key.write_bytes(os.urandom(32))

        config = self.state / "slurm.conf"
        template = Path(__file__).with_suffix(".conf").read_text()
        text = template.format(folder=self.state, servers=len(self.machines)) + self.token_settings()
        config.write_text(self.adapt_config(text))
        os.environ["SLURM_CONF"] = str(config)

        files = [f"--{kind}-file={self.state}/munge.{kind}" for kind in ("key", "pid", "seed", "log")]
        run("munged", "--force", f"--socket={self.state}/munge.socket", *files)
        self.start_accounting()
        spawn(self.folder / "slurmctld.log", "slurmctld", "-D", "-c")

    def adapt_config(self, text: str) -> str:
        return text

    def start_accounting(self) -> None:
        """The marathon's cluster has none."""

    def token_settings(self) -> str:
        return f"AuthAltTypes=auth/jwt\nAuthAltParameters=jwt_key={self.state}/jwt.key\n"

    def start_front_end(self) -> None:
        """Starts what the adapter connects to."""
        if not shutil.which("slurmrestd"):
            raise Failure("slurmrestd is missing: install slurmrestd and slurm-wlm-jwt-plugin")

        variables = ["SLURM_JWT=daemon", "SLURMRESTD_SECURITY=disable_user_check"]
        plugins = ["-a", "rest_auth/jwt", "-s", "openapi/v0.0.38"]
        spawn(self.folder / "slurmrestd.log", "env", *variables, "slurmrestd", *plugins, REST)
        wait_for("slurmrestd", lambda: run("ss", "--no-header", "--listening", "--tcp", "src", REST))

    def boot(self, host: str) -> None:
        def is_in_service() -> bool:
            state = run("sinfo", "--noheader", "--Node", f"--nodes={host}", "--format=%t").partition("\n")[0]
            if state.startswith(("down", "drain", "drng")):
                self.set_state(host, "resume")
            return state in ("idle", "alloc", "mix")

        shutil.rmtree(self.state / host, ignore_errors=True)
        (self.state / host).mkdir()
        self.machines[host].connect()
        self.machines[host].spawn("slurmd", "-D", "-b")
        wait_for(f"node {host}", is_in_service)

    def set_state(self, host: str, state: str) -> None:
        run("scontrol", "update", f"node={host}", f"state={state}", "reason=marathon")

    def vacate(self, host: str) -> None:
        self.set_state(host, "drain")
        run("scancel", f"--user={self.user}", f"--nodelist={host}")

    @contextmanager
    def die(self, host: str) -> Iterator[None]:
        self.machines[host].cut_power()
        yield
        self.boot(host)

    @contextmanager
    def reboot(self, host: str) -> Iterator[None]:
        """Nobody notifies Slurm, which learns of the reboot when the node registers again."""
        self.machines[host].kill_processes()
        time.sleep(REBOOT_S)
        self.boot(host)
        yield

    @contextmanager
    def drain(self, host: str) -> Iterator[None]:
        self.vacate(host)
        yield
        self.set_state(host, "resume")

    @contextmanager
    def replace(self, host: str) -> Iterator[None]:
        """The new server has the old one's name."""
        self.machines[host].kill_processes()
        self.set_state(host, "down")
        yield
        self.boot(host)

    @contextmanager
    def preempt(self) -> Iterator[None]:
        nodes = f"--nodes={len(self.machines)}"
        run("sbatch", "--partition=urgent", nodes, "--exclusive", "--output=/dev/null", "--wrap=sleep 5")
        yield

    @contextmanager
    def time_limit(self) -> Iterator[None]:
        run("scontrol", "update", "partition=train", f"MaxTime={self.time_limit_minutes()}")
        time.sleep(self.discovery_s)
        yield
        run("scontrol", "update", "partition=train", "MaxTime=UNLIMITED")
        time.sleep(self.discovery_s)
