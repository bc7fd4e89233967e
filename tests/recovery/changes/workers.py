"""Workers, their hosts, and elastic pools."""

import shutil
import subprocess
from typing import Any

from api import Reading
from change import Scene, Steps, change
from shell import Word
from world import CLOUD, GIB

from .objects import definition

WORKER = ("state", "drained", "domain")
SIZE: list[Word] = ["--cores", 1, "--memory", "1G", "--storage", "1G"]


def start_worker(s: Scene, token: str) -> subprocess.Popen[bytes]:
    options: list[Word] = ["--name", s.name, "--dir", s.world.folder / s.name, "--foreground", *SIZE]
    process = s.world.spawn(s.name, "causeway", "worker", "join", token, *options)
    s.wait_for_state(s.home, f"/workers/{s.name}", "ready")
    return process


def new_worker_pool(s: Scene) -> str:
    s.home.put(f"/pool-definitions/{s.name}", definition=definition("workers") | {"classes": []})
    return s.name


def join_worker(s: Scene) -> subprocess.Popen[bytes]:
    return start_worker(s, s.home.post("/workers:invite", pool=new_worker_pool(s))["token"])


def worker_reading(s: Scene) -> Reading:
    return s.home.reading(f"/workers/{s.name}", *WORKER)


@change("POST /workers:invite")
def add_worker(s: Scene) -> Steps:
    yield worker_reading(s)
    join_worker(s)


@change("DELETE /workers/{worker}")
def remove_worker(s: Scene) -> Steps:
    join_worker(s)
    yield worker_reading(s)
    s.home.delete(f"/workers/{s.name}")


@change("POST /workers/{worker}/drain")
def drain_worker(s: Scene) -> Steps:
    join_worker(s)
    yield worker_reading(s)
    s.home.post(f"/workers/{s.name}/drain")


@change("POST /workers/{worker}/uncordon")
def uncordon_worker(s: Scene) -> Steps:
    join_worker(s)
    s.home.post(f"/workers/{s.name}/drain")
    yield worker_reading(s)
    s.home.post(f"/workers/{s.name}/uncordon")


@change("PUT /workers/{worker}/network")
def set_worker_network(s: Scene) -> Steps:
    join_worker(s)
    yield worker_reading(s)
    s.home.put(f"/workers/{s.name}/network", domain="hall-2")


@change("POST /workers/{worker}/readmit")
def readmit_worker(s: Scene) -> Steps:
    original = join_worker(s)
    copy = s.world.folder / f"{s.name}-copy"
    shutil.copytree(s.world.folder / s.name, copy, symlinks=True, ignore=shutil.ignore_patterns("*.sock"))
    s.world.spawn(copy.name, "causeway", "worker", "run", "--dir", copy)
    s.wait("the refusal of the copy", lambda: s.home.items("/alerts?kind=worker_copied"))

    original.kill()
    s.wait_for_state(s.home, f"/workers/{s.name}", "offline")
    yield worker_reading(s)
    s.home.post(f"/workers/{s.name}/readmit")


def faults_reading(s: Scene) -> Reading:
    return s.home.reading(f"/hosts/{s.name}", "faults")


@change("POST /hosts/{host}/exclude")
def exclude_host(s: Scene) -> Steps:
    join_worker(s)
    yield faults_reading(s)
    s.home.post(f"/hosts/{s.name}/exclude", reason="a noisy fan")


@change("POST /hosts/{host}/return")
def return_host(s: Scene) -> Steps:
    join_worker(s)
    s.home.post(f"/hosts/{s.name}/exclude", reason="a noisy fan")
    yield faults_reading(s)
    s.home.post(f"/hosts/{s.name}/return")


def make_elastic(s: Scene, **fields: Any) -> None:
    size = {"cpu_milli": 1000, "memory_bytes": GIB, "storage_bytes": GIB}
    s.home.post(f"/pools/{s.name}/elastic", source_pool=CLOUD, max=2, **size, **fields)


@change("POST /pools/{pool}/elastic")
def make_pool_elastic(s: Scene) -> Steps:
    yield s.home.reading(f"/pools/{new_worker_pool(s)}/elastic", "min", "max", "machines")
    make_elastic(s, min=1)


@change("DELETE /pools/{pool}/elastic")
def end_elastic_pool(s: Scene) -> Steps:
    new_worker_pool(s)
    make_elastic(s, min=1)
    yield s.home.reading(f"/pools/{s.name}/elastic", "min", "max", "ending", "machines")
    s.home.delete(f"/pools/{s.name}/elastic")
