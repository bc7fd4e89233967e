"""The federation of the trial: `home` loses its disk, and buys from and sells to `partner`."""

import hashlib
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from pathlib import Path

from api import Api
from fake_cloud import RULES, Cloud
from markers import Markers
from regions import Region
from shell import Word, run, spawn, wait_for

HOME = "beijing"
PARTNER = "dalian"
THIRD = "jinhua"

# Each region's pools. The first runs real processes. The second simulates short runs, which a restart of its node
# loses. The third rents machines.
LOCAL = "general"
FAKE = "fake"
CLOUD = "cloud"

GIB = 1 << 30
FIRST_PORT = 27600
PORTS_PER_REGION = 4

POOL = """
[[pools]]
name = "{name}"
backend = "{backend}"
class = "GC"
firmness = "held"
{network}
[pools.price]
currency = "CNY"
cpu_core_hour_micro = 36000000
memory_gib_hour_micro = 0
[[pools.classes]]
name = "host"
cpu_model = "{cpu_model}"
servers = {servers}
per_server = {{ cpu_milli = 64000, memory_bytes = 274877906944, storage_bytes = 1099511627776, chip_milli = 0 }}
"""

SETTINGS = """
[adapters.fake]
enabled = true

[adapters.host]
plugins_dir = "{plugins}"

[adapters.remote]
listen = "127.0.0.1:{remote_port}"

[[adapters.plugin]]
name = "cloud"
path = "{rest[path]}"
sha256 = "{rest[sha256]}"
config = {{ rules = "{rules}", files_dir = "{files}", url = "{cloud_url}", insecure = true }}

[standby]
listen = "127.0.0.1:{standby_port}"

[artifacts]
result_ttl_s = 2592000

[probes]
daily_cost_micro_max = 1000000000

[billing]
tax_percent = {tax_percent}
"""


class Member(Region):
    @cached_property
    def api(self) -> Api:
        """A client with the node's API key, which a restore keeps."""
        return Api(self.port, (self.data / "api.key").read_text().strip())

    def configure(self, world: "World", *how: Word) -> None:
        """Runs `causeway setup`, and replaces the pool that it writes."""
        listeners: list[Word] = ["--address", "127.0.0.1", "--http-port", self.port, "--port", self.port + 1]
        self.run("setup", *how, "--config", self.config, "--city", self.name.title(), *listeners)

        written = re.split(r"^\[\[pools\]\]", self.config.read_text(), flags=re.MULTILINE)[0]
        settings = SETTINGS.format(
            plugins=world.folder / "plugins",
            rest=world.plugin("causeway-adapter-rest"),
            rules=RULES,
            files=world.folder / f"{self.name}-files",
            cloud_url=world.cloud.url,
            remote_port=self.port + 2,
            standby_port=self.port + 3,
            # The partner's rate is above what a buyer accepts by itself, so home must approve its statement.
            tax_percent=30.0 if self.name == PARTNER else 0.0,
        )
        local = POOL.format(name=LOCAL, backend="local", network='network = "host"', cpu_model="GENCPU", servers=1)
        fake = POOL.format(name=FAKE, backend="fake", network="", cpu_model="INX8380", servers=32)
        cloud = POOL.format(name=CLOUD, backend="cloud", network="", cpu_model="INX8480P", servers=32)
        self.config.write_text(written + settings + local + fake + cloud)


class World:
    def __init__(self, programs: Path, folder: Path, regions: int) -> None:
        self.programs = programs
        self.folder = folder
        self.markers = Markers()
        self.cloud = Cloud()
        self.backup = folder / "backup.tar"
        self.processes: list[subprocess.Popen[bytes]] = []

        self.members = [self.member(name, slot) for slot, name in enumerate([HOME, PARTNER, THIRD][:regions])]
        self.home = self.members[0]
        self.peers = self.members[1:]

    def member(self, name: str, slot: int) -> Member:
        return Member(name, self.programs / "causeway", self.folder, FIRST_PORT + slot * PORTS_PER_REGION)

    def spawn(self, name: str, program: str, *words: Word) -> subprocess.Popen[bytes]:
        process = spawn(self.folder / f"{name}.log", self.programs / program, *words)
        self.processes.append(process)
        return process

    def found(self) -> None:
        (self.folder / "plugins").mkdir(0o700)
        self.home.configure(self, "--found", "--name", HOME)
        self.home.start()

    def start(self) -> None:
        self.found()
        for peer in self.peers:
            self.join(peer)

        for member in self.members[:2]:
            self.wait_for_pools(member)
            member.api.patch(f"/pools/{CLOUD}/machines", guests=True, images={"linux": "linux"}, default_image="linux")

    def join(self, peer: Member) -> None:
        run(peer.program, "setup", "--config", self.home.config, "--invite", peer.name)
        with ThreadPoolExecutor() as threads:
            joining = threads.submit(peer.configure, self, "--join", f"{peer.name}.token")
            if peer.name == THIRD:
                wait_for("the vote", lambda: joining.done() or self.peers[0].json("member", "approve", THIRD))
            joining.result()
        peer.start()

    def wait_for_pools(self, member: Member) -> None:
        def are_open() -> bool:
            pools = member.api.items("/pools", down=False)
            found = {(pool["region"], pool["name"]) for pool in pools if pool["identifiers"]}
            return found >= {(region, pool) for region in (HOME, PARTNER) for pool in (LOCAL, FAKE, CLOUD)}

        wait_for(f"{member.name} to see all pools", are_open)

    def plugin(self, program: str, version: int = 0) -> dict[str, str]:
        """The path and digest of a copy of a plugin. The versions differ in bytes that the loader ignores."""
        path = self.folder / "plugins" / f"{program}-{version}"
        if not path.exists():
            path.write_bytes((self.programs / program).read_bytes() + bytes(version))
            path.chmod(0o755)
        return {"path": str(path), "sha256": f"sha256:{hashlib.sha256(path.read_bytes()).hexdigest()}"}

    def back_up(self) -> None:
        run(self.home.program, "backup", self.backup, "--config", self.home.config)

    def lose_disk(self) -> None:
        self.home.kill()
        shutil.rmtree(self.home.data)

    def restore(self) -> None:
        """Follows docs/operate/backup.md, and waits until the node has caught up."""
        run(self.home.program, "restore", self.backup, "--config", self.home.config)
        if len(self.members) == 2:
            run(self.home.program, "registry", "recover", "--config", self.home.config, "--yes")
        self.home.start()
        wait_for("the restored node to catch up", lambda: self.home.json("restore", "--status")["finished"])

    def stop(self) -> None:
        for member in self.members:
            member.kill()
        for process in self.processes:
            process.kill()
            process.wait()
