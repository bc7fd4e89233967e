#!/usr/bin/env python3
"""What some tests need besides the build, and which of them `make test` leaves out on a machine that lacks it.

needs.py probe FILE             fetch and check everything, and record what is missing; with CI set, that is an error
needs.py filter FILE            print the nextest filter of the tests that can run
needs.py left-out FILE STAGE    succeed if a stage cannot run
needs.py report FILE            name what is left out, and why
"""

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple


class Need(NamedTuple):
    name: str
    probe: str  # a shell command, which fetches what it can
    tests: str = ""  # parts of the names of Rust tests
    stages: str = ""


NEW_NODE = """node -e 'process.exit(+(process.versions.node.localeCompare("26", "en", { numeric: true }) < 0))'"""
NEEDS = [
    Need(
        "root, with the right to mount and to create networks",
        "[ $(id -u) = 0 ] && unshare --net --mount mount -t tmpfs tmpfs /tmp",
        "local_sandbox:: durability::disk:: federation::relaying:: jobs::accelerators:: jobs::containers:: "
        "federation::setup:: jobs::hosts::faulty_chips jobs::usage::the_origin_shows entering::a_replica_has "
        "runner::guests:: "
        # The fuzz targets unpack archives in a chroot.
        "jail:: every_seed_is_accepted stored_findings_stay_fixed "
        # These look for a run's PIDs from outside, but an ordinary user's runs have a PID namespace.
        "local_runs::a_cancel_ends_the_whole_tree local_runs::a_run_whose_supervisor local_runs::leftover_children",
        "mix marathon",
    ),
    Need(
        "nftables, iproute2 and slirp4netns",
        "[ -x /usr/sbin/nft ] && hash ip slirp4netns",
        "local_sandbox:: federation::relaying:: jobs::gangs:: entering::a_replica_has runner::guests::",
        "mix marathon",
    ),
    Need(
        "Python 3.11, and a kernel with bridges",
        "python3 -c 'import tomllib' && unshare --net ip link add name switch type bridge",
        stages="marathon",
    ),
    Need(
        "Node.js 26 and npm",
        f'{NEW_NODE} && scripts/npm.sh "$CARGO_TARGET_DIR/tmp"',
        "signin::sso::",
        "browser",
    ),
    Need(
        "Chromium and a Chinese font",
        'command -v "${CHROMIUM:-chromium}" chromium-headless-shell && fc-list :lang=zh | grep .',
        stages="browser",
    ),
    Need(
        "SeaweedFS, from conda-forge or CAUSEWAY_WEED",
        "scripts/seaweedfs.sh",
        "jobs::object_storage:: jobs::storage_engine::",
    ),
    Need(
        "podman, runc, a static busybox and docker-registry",
        "hash podman runc busybox && ! ldd /bin/busybox && scripts/registry.sh",
        "jobs::containers::",
    ),
    Need("Python's venv and PyPI", "scripts/rotel.sh", "jobs::python:: observability::traces::"),
    Need(
        "root, iproute2 and Squid",
        "[ $(id -u) = 0 ] && unshare --net --mount ip link set lo up && scripts/squid.sh",
        "federation::proxy::",
    ),
    Need("promtool", "scripts/promtool.sh", "observability::monitoring::"),
    Need("hledger", "hash hledger", "money::billing:: money::settlement::"),
    Need("strace", "hash strace", "starts::forks_and_mounts"),
    Need("xz", "hash xz", "compatibility::stored_data::"),
    Need(
        "aiosmtpd and openssl",
        "/usr/bin/python3 -c 'import aiosmtpd' && hash openssl",
        "supply::mail:: supply::notifications:: supply::orders::",
    ),
    Need(
        "curl, wget, ssh, rsync, openssl and nginx",
        "hash curl wget ssh rsync openssl && scripts/nginx.sh",
        "entering:: jobs::serving:: jobs::containers:: runner::network:: local_sandbox::environment::",
    ),
    Need(
        "root, OpenSSH's server and Paramiko",
        "[ $(id -u) = 0 ] && /usr/bin/python3 -c 'import paramiko' && scripts/sshd.sh",
        "entering::ssh_behaves",
    ),
]


def is_met(need: Need) -> bool:
    return subprocess.call(["bash", "-c", need.probe], stdout=subprocess.DEVNULL) == 0


def main() -> None:
    verb = sys.argv[1]
    record = Path(sys.argv[2])
    if verb == "probe":
        record.parent.mkdir(parents=True, exist_ok=True)
        record.write_text("".join(f"{need.name}\n" for need in NEEDS if not is_met(need)))

    missing = [need for need in NEEDS if need.name in record.read_text().splitlines()]
    if missing and os.environ.get("CI"):
        sys.exit(f"CI leaves out no test, but this machine lacks: {'; '.join(need.name for need in missing)}")

    if verb == "filter":
        print(" - ".join(["all()", *(f"test({part})" for need in missing for part in need.tests.split())]))
    elif verb == "left-out":
        sys.exit(not any(sys.argv[3] in need.stages.split() for need in missing))
    elif verb == "report":
        for need in missing:
            print(f"These tests were left out, because they need {need.name}:")
            print(*(f"    {name}" for name in f"{need.stages} {need.tests}".split()), sep="\n")


if __name__ == "__main__":
    main()
