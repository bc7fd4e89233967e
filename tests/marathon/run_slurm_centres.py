#!/usr/bin/env python3
"""Runs a task, a gang and a volume's deletion from another region, under the rules of real Slurm centres.

docs/internals/trials.md describes the steps. Each centre has its own namespaces, so several can run at once.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from machines import create_network
from regions import Federation, Region
from run import ISOLATED, enter_folder, isolate
from shell import CommandFailure, Failure, run, wait_for
from sites.centres import CENTRES, CentreSite

PORT = 27500
TIMEOUT_S = 400


def complete(origin: Region, site: CentreSite, name: str, **fields: Any) -> str:
    """Runs a task in the site, and returns its log."""
    file = site.folder / name / "task.json"
    file.parent.mkdir()
    file.write_text(json.dumps({"name": name, "placement": {"regions": [site.provider.name]}, **fields}))
    task = origin.run("task", "run", file, "-o", "name").strip()

    def has_ended() -> Any:
        return origin.json("task", "status", task).get("ended_at")

    try:
        wait_for(f"the end of {name}", has_ended, TIMEOUT_S)
    except Failure:
        print(origin.run("task", "explain", task))
        raise

    status = origin.json("task", "status", task)
    if status["state"] != "succeeded":
        raise Failure(f"{name} has {status['state']}: {status.get('reason')}")
    print(f"{name} has succeeded in run {status['runs']}")
    return origin.run("task", "logs", task, "--merge")


def make_mistake(site: CentreSite) -> None:
    try:
        site.add_adapter("--set=constraint=misspelt")
    except CommandFailure as error:
        if "feature" not in str(error):
            raise Failure(f"the error does not name its cause: {error}") from error
    else:
        raise Failure("a constraint that no node has was accepted")
    print("a misspelt constraint is refused in Slurm's words")


def use(federation: Federation, site: CentreSite) -> None:
    origin, centre = federation.origin, site.centre
    site.start_cluster()
    make_mistake(site)
    site.add_adapter()
    print(site.provider.run("adapter", "show", "slurm"))

    def offered() -> set[str]:
        return {pool["name"] for pool in origin.json("pool", "list")["items"]}

    wait_for("the pools", lambda: offered() >= set(centre.partitions))
    complete(origin, site, "single", run="echo single", **centre.task)
    complete(origin, site, "long", run="echo long", max_runtime=centre.long_runtime, ranks=centre.gang_ranks)

    origin.run("volume", "create", "data", "--size=1GiB", f"--in={site.provider.name}", f"--pool={centre.gang_pool}")
    script = 'hostname | tee "data/rank-$CAUSEWAY_RANK"'
    complete(origin, site, "gang", run=script, ranks=centre.gang_ranks, volumes=["data:data"])

    assert site.shared and site.login
    shared = site.shared
    hosts = {file.read_text() for file in shared.glob("**/rank-*")}
    if len(hosts) != centre.gang_ranks:
        raise Failure(f"the volume has the files of these servers: {hosts}")

    # The deletion must outlast the loss of the SSH connection.
    site.login.kill_processes()
    origin.run("volume", "delete", "data", "--yes")
    site.boot_login()
    wait_for("the volume's deletion", lambda: not list(shared.glob("**/rank-*")), TIMEOUT_S)
    wait_for("the jobs to end", lambda: not run("squeue", "--noheader"))
    print("the volume's files are deleted, although the login node has restarted meanwhile")


def try_centre(name: str, programs: Path) -> int:
    folder = enter_folder()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"{name}, in {folder}")

    federation = Federation(programs / "causeway", folder, PORT)
    site = CentreSite(federation.provider, folder, CENTRES[name])
    try:
        create_network(folder)
        federation.start_two()
        use(federation, site)
    except (Failure, KeyboardInterrupt) as error:
        print(f"FAILED: {str(error) or 'interrupted'}\nThe logs are in {folder}")
        return 1
    finally:
        site.stop()
        federation.stop()

    shutil.rmtree(folder, ignore_errors=True)
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the folder with causeway and its plugins")
    parser.add_argument("centres", nargs="*", metavar="CENTRE", help=f"{', '.join(CENTRES)}; all by default")
    arguments = parser.parse_args()
    centres = arguments.centres or list(CENTRES)
    if not set(centres) <= set(CENTRES):
        parser.error(f"choose from {', '.join(CENTRES)}")
    if os.geteuid() != 0:
        parser.error("the servers are network namespaces, which need root")

    if len(centres) > 1:
        command = [sys.executable, "-B", __file__, "--programs", str(arguments.programs)]
        return max(subprocess.run([*command, name], check=False).returncode for name in centres)

    if ISOLATED not in os.environ:
        CentreSite.prepare()
        isolate()
    return try_centre(centres[0], arguments.programs.resolve())


if __name__ == "__main__":
    sys.exit(main())
