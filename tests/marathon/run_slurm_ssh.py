#!/usr/bin/env python3
"""Uses Slurm through an ordinary account: without SSH for ten minutes, with a user for each origin, and with the relay.

docs/internals/trials.md describes the cases. Each has its own namespaces, so several can run at once.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from machines import HEAD, create_network
from regions import Federation, Region
from run import ISOLATED, enter_folder, isolate
from shell import Failure, run, wait_for
from sites.slurm_ssh import GUESTS, SlurmSsh
from task import Task, wait_for_pool

OUTAGE_S = 600
PORT = 27500


def open_alerts(region: Region, kind: str) -> list[Any]:
    alerts = region.json("alert", "list", "--all")["items"]
    return [alert for alert in alerts if alert["kind"] == kind and not alert.get("closed_at")]


def finish(task: Task) -> None:
    task.enter(0, "touch finish")
    results = task.results()
    expected = Task("undisturbed", task.origin, task.site, results[0]["steps"]).results()
    if [rank["weights"] for rank in results] != [rank["weights"] for rank in expected]:
        raise Failure("the weights differ from an undisturbed run's")
    print(f"after {results[0]['steps']} steps, the weights equal those of a new task")


def outage(federation: Federation, site: SlurmSsh) -> None:
    """The login needs a second factor, so the node cannot renew it."""
    site.password = os.urandom(8).hex()
    askpass = site.folder / "askpass"
    askpass.write_text(f"#!/bin/sh\necho {site.password}\n")
    askpass.chmod(0o700)
    os.environ.update(SSH_ASKPASS=str(askpass), SSH_ASKPASS_REQUIRE="force")
    site.start()
    assert site.login

    task = Task("marathon", federation.origin, site)
    before = task.wait_for_step(0)
    site.login.cut_power()
    cut_at = time.time()
    alert = wait_for("the first alert", lambda: open_alerts(federation.provider, "adapter_down"), OUTAGE_S)[0]
    print(f"after {time.time() - cut_at:.0f} s: {alert['summary']}")

    time.sleep(max(0, cut_at + OUTAGE_S - time.time()))
    during = task.wait_for_step(time.time())
    print(f"the gang took {during.step - before.step} steps in {time.time() - cut_at:.0f} s without SSH")

    # The connection waits ten minutes for a silent peer, so it may end only when the restarted machine resets it.
    site.boot_login()
    alert = wait_for("the alert about the login", lambda: open_alerts(federation.provider, "login_lost"))[0]
    print(f"{alert['summary']}\n{alert['next_step']}")

    command = alert["next_step"].split(": ", 1)[1]
    wait_for("the alert's command to succeed", lambda: run("sh", "-c", f"{command} && echo"))
    wait_for("the alert to close", lambda: not open_alerts(federation.provider, "login_lost"))
    if task.wait_for_step(time.time()).fence != before.fence:
        raise Failure("the gang began again")
    print("the alert's command has logged in, and the gang is still in its first run")
    finish(task)


def users(federation: Federation, site: SlurmSsh) -> None:
    origins = dict(zip(GUESTS, (federation.origin, federation.custodian), strict=True))
    site.flags = ("--advertise", HEAD, *(f"--origin-user={region.name}={user}" for user, region in origins.items()))
    # As on a cluster without user namespaces, where the runner creates no sandbox.
    site.flags += ("--set", "preamble=export CAUSEWAY_PASSWD=site")
    site.start()

    file = site.folder / "task.json"
    document = {
        "name": "private",
        "run": 'echo secret >file; echo secret >"$HOME/file"; echo secret >"$TMPDIR/file"; '
        'echo "ready $PWD/file $HOME/file $TMPDIR/file /proc/$$/environ"; sleep 3000',
        "resources": {"cpu": 1, "memory": "1G"},
        "placement": {"regions": [site.provider.name]},
    }
    file.write_text(json.dumps(document))
    for region in origins.values():
        wait_for_pool(region)
    tasks = {user: region.run("task", "run", file, "-o", "name").strip() for user, region in origins.items()}

    def enter(user: str, *command: str) -> str:
        return origins[user].run("exec", tasks[user], "--", *command)

    def files_of(user: str) -> list[str]:
        return wait_for("the task", lambda: origins[user].run("task", "logs", tasks[user], "--stdout")).split()[1:]

    files = {user: files_of(user) for user in GUESTS}
    owners = sorted(run("squeue", "--noheader", "--format=%u").split())
    if owners != sorted(GUESTS):
        raise Failure(f"the jobs belong to {owners}")

    # The servers share one file system and one table of processes, so only permissions separate the tasks.
    for owner, other in (GUESTS, GUESTS[::-1]):
        for path in files[owner]:
            enter(owner, "cat", path)
            refusal = enter(other, "sh", "-c", 'cat "$0" 2>&1 >/dev/null || true', path)
            if "Permission denied" not in refusal:
                raise Failure(f"{other} is not denied {path}: {refusal or 'it can read it'}")
        print(f"{owner} reads its {len(files[owner])} files, and {other} is denied each")

    for user, region in origins.items():
        region.run("task", "cancel", tasks[user], "--yes")
    wait_for("the jobs to end", lambda: not run("squeue", "--noheader"))


def relay(federation: Federation, site: SlurmSsh) -> None:
    """The gateway listens on loopback, so only the relay leads to it."""
    site.flags = ("--advertise", "127.0.0.1")
    site.start()
    assert site.login

    task = Task("marathon", federation.origin, site)
    task.wait_for_checkpoint(task.wait_for_step(0))
    print("a gang trains and saves through the relay")

    site.add_adapter()
    task.wait_for_step(time.time())
    print("repeating `adapter add` keeps the relay")

    site.login.kill_processes()
    killed_at = time.time()
    site.boot_login()
    progress = task.wait_for_step(time.time())
    print(f"its log continues {time.time() - killed_at:.0f} s after the login node's restart, in run {progress.fence}")
    finish(task)


CASES: dict[str, Callable[[Federation, SlurmSsh], None]] = {"users": users, "relay": relay, "outage": outage}


def try_case(name: str, programs: Path) -> int:
    folder = enter_folder()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"{name}, in {folder}")

    federation = Federation(programs / "causeway", folder, PORT)
    site = SlurmSsh(federation.provider, folder, [], None)
    try:
        create_network(folder)
        federation.start()
        CASES[name](federation, site)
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
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(CASES)}; all by default")
    arguments = parser.parse_args()
    cases = arguments.cases or list(CASES)
    if not set(cases) <= set(CASES):
        parser.error(f"choose from {', '.join(CASES)}")
    if os.geteuid() != 0:
        parser.error("the servers are network namespaces, which need root")

    if len(cases) > 1:
        command = [sys.executable, "-B", __file__, "--programs", str(arguments.programs)]
        return max(subprocess.run([*command, name], check=False).returncode for name in cases)

    if ISOLATED not in os.environ:
        SlurmSsh.prepare()
        isolate()
    return try_case(cases[0], arguments.programs.resolve())


if __name__ == "__main__":
    sys.exit(main())
