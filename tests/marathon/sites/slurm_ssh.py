"""The same cluster as most sites offer one: ordinary accounts on a login node, and neither slurmrestd nor JWT."""

import os
import shutil
from pathlib import Path

from machines import HEAD, Machine
from regions import Region
from shell import Word, run, wait_for
from sites.slurm import Slurm

SSHD_SCRIPT = Path(__file__).resolve().parents[3] / "scripts/sshd.sh"
LOGIN_NUMBER = 200
GUESTS = ("guest-north", "guest-south")
FIRST_ID = 61001


def sshd_root() -> Path:
    """The folder below which OpenSSH's server is. The first call downloads it, and so needs the network."""
    return Path(run(SSHD_SCRIPT).strip())


class SlurmSsh(Slurm):
    user = "causeway"
    # With commands, the adapter reads the partitions only every 75 s.
    discovery_s = 120
    # With a password, a login needs it as well as the key.
    password: str | None = None
    flags: tuple[str, ...] = ("--advertise", HEAD)

    def __init__(self, provider: Region, folder: Path, planned: list[str], pytorch: Path | None) -> None:
        super().__init__(provider, folder, planned, pytorch)
        self.keys = folder / "ssh"
        self.login: Machine | None = None

    @classmethod
    def prepare(cls) -> None:
        sshd_root()

    def start_cluster(self) -> None:
        self.create_keys()
        self.create_accounts()
        super().start_cluster()

    def stop(self) -> None:
        if self.login:
            self.login.kill_processes()
        super().stop()

    def connection_flags(self) -> list[Word]:
        return ["--ssh", f"{self.user}@login", "--ssh-config", self.keys / "config", *self.flags]

    def token_settings(self) -> str:
        return ""

    def create_keys(self) -> None:
        self.keys.mkdir(0o700)
        for name in ("key", "host_key"):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.keys / name)

        host = f"s{LOGIN_NUMBER}"
        (self.keys / "known_hosts").write_text(f"{host} {(self.keys / 'host_key.pub').read_text()}")
        (self.keys / "config").write_text(
            f"Host login\nHostName {host}\nIdentityFile {self.keys}/key\nUserKnownHostsFile {self.keys}/known_hosts\n"
        )

        methods = "AuthenticationMethods publickey,password\n" if self.password else ""
        (self.keys / "sshd_config").write_text(f"HostKey {self.keys}/host_key\nPidFile none\n{methods}")

    def create_accounts(self) -> None:
        """They exist only in the marathon's mount namespace."""
        hashed = run("openssl", "passwd", "-6", self.password).strip() if self.password else "*"
        added: dict[str, list[str]] = {
            "passwd": ["sshd:*:61000:65534::/run/sshd:/bin/false"],
            "group": [],
            "shadow": [],
        }

        for number, user in enumerate((self.user, *GUESTS), FIRST_ID):
            home = self.folder / "home" / user
            (home / ".ssh").mkdir(parents=True)
            shutil.copy(self.keys / "key.pub", home / ".ssh/authorized_keys")
            # As at many sites, Slurm's commands work only in a login shell.
            (home / ".profile").write_text(f"export SLURM_CONF={self.state}/slurm.conf\n")
            run("chown", "-R", f"{number}:{number}", home)

            added["passwd"].append(f"{user}:x:{number}:{number}::{home}:/bin/bash")
            added["group"].append(f"{user}:x:{number}:")
            added["shadow"].append(f"{user}:{hashed}:::::::")

        for name, lines in added.items():
            # A package of Causeway or OpenSSH may have made a user of the same name.
            names = tuple(f"{line.split(':')[0]}:" for line in lines)
            system = Path("/etc", name)
            kept = [] if name == "shadow" else system.read_text().splitlines()
            copy = self.keys / name
            copy.write_text("\n".join([*(line for line in kept if not line.startswith(names)), *lines, ""]))
            run("mount", "--bind", copy, system)

    def start_front_end(self) -> None:
        self.login = Machine(LOGIN_NUMBER, self.folder)
        Path("/run/sshd").mkdir(exist_ok=True)
        self.boot_login()

    def boot_login(self) -> None:
        assert self.login
        login = self.login
        root = sshd_root()
        libraries = f"LD_LIBRARY_PATH={root}/usr/lib/{os.uname().machine}-linux-gnu"

        login.connect()
        login.spawn("env", libraries, root / "usr/sbin/sshd", "-D", "-e", "-f", self.keys / "sshd_config")
        wait_for("sshd", lambda: login.run("ss", "--no-header", "--listening", "--tcp", "sport", "22"))
