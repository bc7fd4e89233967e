#!/usr/bin/env python3
"""Rents machines from another region on the real OpenStack and the vSphere simulator, and checks the bill.

docs/internals/trials.md describes the steps. Both platforms must be up.
"""

import argparse
import json
import os
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PROVIDER = "dalian"
ORIGIN = "beijing"
# A core costs 0.1 CNY a second, so that a second's error shows.
CORE_PRICE = 360
# Longer than a task's lease.
OUTAGE_S = 45
# The time between a change on the platform and its end at the command line.
TOLERANCE_S = 5


class Regions:
    """Two nodes that `causeway setup` has made, with their files in `folder`."""

    def __init__(self, program: Path, folder: Path, first_port: int) -> None:
        self.program = program
        self.folder = folder
        self.first_port = first_port
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}

        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("CAUSEWAY_")}
        for name in ("HOME", "XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
            self.environment[name] = str(folder)

    def run(self, line: str, **variables: str) -> str:
        print(f"$ causeway {line}", flush=True)
        command = [str(self.program), *shlex.split(line)]
        return subprocess.check_output(command, cwd=self.folder, env=self.environment | variables, text=True)

    def at(self, region: str, line: str, **variables: str) -> str:
        return self.run(f"--data-dir {region} {line}", **variables)

    def items(self, region: str, line: str) -> list[dict[str, Any]]:
        return list(json.loads(self.at(region, f"{line} -o json"))["items"])

    def set_up(self, region: str, how: str) -> None:
        port = self.first_port + 2 * len(self.nodes)
        place = f"--config {self.folder}/{region}.toml --data-dir {self.folder}/{region} --city {region.title()}"
        self.run(f"setup {how} {place} --address 127.0.0.1 --http-port {port} --port {port + 1} --ticket-port 0")
        self.start(region)

    def start(self, region: str) -> None:
        with (self.folder / f"{region}.log").open("a") as log:
            command = [str(self.program), "node", "--config", f"{region}.toml"]
            self.nodes[region] = subprocess.Popen(command, cwd=self.folder, env=self.environment, stderr=log)
        wait_for(f"the start of {region}", lambda: bool(self.items(region, "pool list")))

    def stop(self) -> None:
        for node in self.nodes.values():
            node.kill()
            node.wait()


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except subprocess.CalledProcessError:
            pass
        time.sleep(2)
    raise TimeoutError(what)


def require(condition: bool, what: object) -> None:
    if not condition:
        raise AssertionError(what)


def add_platforms(regions: Regions, platforms: Path) -> None:
    gateway = f"127.0.0.1:{regions.first_port + 4}"
    common = f"--currency CNY --core-price {CORE_PRICE} --skip-job --listen {gateway} --advertise {gateway}"

    settings = subprocess.check_output([ROOT / "scripts/backends/openstack.sh", "env"], text=True)
    credential = json.loads((platforms / "openstack/state/credential.json").read_text())
    regions.at(
        PROVIDER,
        f"adapter add openstack --image causeway --network causeway {common}",
        OS_AUTH_URL=settings.splitlines()[0].partition("=")[2],
        OS_AUTH_TYPE="v3applicationcredential",
        OS_APPLICATION_CREDENTIAL_ID=credential["application_credential_id"],
        OS_APPLICATION_CREDENTIAL_SECRET=credential["application_credential_secret"],
    )
    regions.at(PROVIDER, "pool machines causeway --image ubuntu=causeway")

    state = platforms / "vmware/state"
    regions.at(
        PROVIDER,
        f"adapter add vsphere --cluster DC0_C0 --template DC0_C0_RP0_VM0 --cacert {state}/ca.pem {common}"
        " --set isolates_machines=true",
        GOVC_URL=f"https://localhost:{os.environ.get('CAUSEWAY_VMWARE_PORT', '18989')}/sdk",
        GOVC_USERNAME="causeway",
        GOVC_PASSWORD=(state / "password").read_text(),
    )


class Usage:
    """The core-seconds that a machine has had for certain, and at most, by the times of the commands that changed it."""

    def __init__(self, regions: Regions, name: str) -> None:
        self.regions = regions
        self.name = name
        self.cores = 0
        self.since = time.monotonic()
        self.least = 0.0
        self.most = 0.0

    def change(self, verb: str, options: str, cores: int) -> None:
        began = time.monotonic()
        self.regions.at(ORIGIN, f"machine {verb} {self.name} {options} --timeout 5m")
        ended = time.monotonic()

        steady = self.cores * (began - self.since)
        self.least += max(steady - self.cores * TOLERANCE_S, 0)
        self.most += steady + max(self.cores, cores) * (ended - began)
        self.cores = cores
        self.since = ended


def states(regions: Regions) -> dict[str, str]:
    return {machine["name"]: machine["state"] for machine in regions.items(ORIGIN, "machine list")}


def check_bill(regions: Regions, machines: dict[str, Usage]) -> None:
    def receipts(region: str) -> list[tuple[str, int, str]]:
        return sorted((it["id"], it["amount_micro"], it["state"]) for it in regions.items(region, "receipt list"))

    def is_settled() -> bool:
        bought = receipts(ORIGIN)
        return bought == receipts(PROVIDER) and all(state == "confirmed" for _, _, state in bought)

    time.sleep(TOLERANCE_S)
    wait_for("receipts that both regions have signed", is_settled)

    for machine, usage in machines.items():
        micro = sum(amount for receipt, amount, _ in receipts(ORIGIN) if receipt.startswith(machine))
        core_seconds = micro / 1e6 / CORE_PRICE * 3600
        print(f"{usage.name}: {core_seconds:.0f} core-seconds, expected {usage.least:.0f} to {usage.most:.0f}")
        require(usage.least <= core_seconds <= usage.most, f"the bill of {usage.name}")


def trial(regions: Regions, platforms: Path) -> None:
    regions.set_up(PROVIDER, f"--found --name {PROVIDER}")
    regions.run(f"setup --config {PROVIDER}.toml --invite {ORIGIN}")
    regions.set_up(ORIGIN, f"--join {ORIGIN}.token")
    add_platforms(regions, platforms)

    (regions.folder / ".ssh").mkdir()
    subprocess.check_call(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", regions.folder / ".ssh/id_ed25519"])
    regions.at(ORIGIN, "backup before.tar")

    both = []
    for name, place in ("openstack", "--pool causeway --image ubuntu"), ("vsphere", "--pool dc0-c0"):
        usage = Usage(regions, name)
        usage.change("create", f"{place} --cores 1 --memory 512M", cores=1)
        usage.change("resize", "--cores 2 --memory 2G", cores=2)
        usage.change("stop", "", cores=0)
        usage.change("start", "", cores=2)
        both.append(usage)
    ids = {machine["name"]: machine["id"] for machine in regions.items(ORIGIN, "machine list")}
    running = dict.fromkeys(ids, "ready")

    regions.nodes[PROVIDER].send_signal(signal.SIGSTOP)
    time.sleep(OUTAGE_S)
    require(states(regions) == running, "the machines during the outage")
    regions.nodes[PROVIDER].send_signal(signal.SIGCONT)
    wait_for("the link", lambda: all(it["unreachable_since"] is None for it in regions.items(ORIGIN, "machine list")))

    regions.nodes[ORIGIN].kill()
    regions.nodes[ORIGIN].wait()
    shutil.rmtree(regions.folder / ORIGIN)
    regions.run(f"restore before.tar --config {ORIGIN}.toml")
    regions.start(ORIGIN)
    wait_for("the machines after the restore", lambda: states(regions) == running)

    for usage in both:
        usage.change("delete", "--yes", cores=0)
    require(not regions.items(PROVIDER, "machine list --hosted"), "no machine is left")
    check_bill(regions, {ids[usage.name]: usage for usage in both})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the folder of causeway and its plugins")
    parser.add_argument("--platforms", type=Path, required=True, help="the folder of scripts/backends")
    parser.add_argument("--port", type=int, default=31100, help="the first of five ports on loopback")
    arguments = parser.parse_args()

    folder = Path(tempfile.mkdtemp(prefix="causeway-machines-"))
    print(f"the logs are in {folder}, which stays after a failure")
    regions = Regions(arguments.programs.resolve() / "causeway", folder, arguments.port)
    try:
        trial(regions, arguments.platforms)
    finally:
        regions.stop()
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
