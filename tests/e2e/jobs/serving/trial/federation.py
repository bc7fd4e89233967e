"""Three regions on loopback: beijing has the services, dalian has two workers, and jinhua has one."""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

PORTS_PER_REGION = 3
REGIONS = ["beijing", "dalian", "jinhua"]
WORKERS = {"w1": "dalian", "w2": "dalian", "w3": "jinhua"}


def until(condition, seconds=180):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out in line {condition.__code__.co_firstlineno}"
        time.sleep(1)
    return result


def processes(*conditions):
    found = subprocess.run(["pgrep", *conditions], check=False, capture_output=True, text=True)
    return [int(pid) for pid in found.stdout.split()]


def with_descendants(pid):
    return [pid, *(one for child in processes("-P", str(pid)) for one in with_descendants(child))]


class Federation:
    def __init__(self, folder, first_port):
        self.folder = folder
        self.first_port = first_port
        self.url = f"http://127.0.0.1:{first_port + 1}"
        self.readable = json.dumps([sys.prefix, f"{sys.prefix}/bin"])
        self.processes = {}

    def run(self, region, *arguments, check=True, text=None):
        command = ["causeway", "--data-dir", self.folder / region, *arguments]
        done = subprocess.run(command, input=text, check=False, capture_output=True, text=True)
        assert not check or done.returncode == 0, f"{arguments}: {done.stderr}"
        return done

    def shown(self, region, *arguments):
        return json.loads(self.run(region, *arguments, "-o", "json").stdout)

    def get(self, path):
        """Reads from beijing's API, which costs far less than starting the command."""
        key = (self.folder / "beijing/api.key").read_text().strip()
        with contextlib.closing(http.client.HTTPConnection(self.url.removeprefix("http://"), timeout=60)) as connection:
            connection.request("GET", path, headers={"Authorization": f"Bearer {key}"})
            response = connection.getresponse()
            assert response.status == 200, response.read()
            return json.load(response)

    def spawn(self, name, *arguments):
        with open(self.folder / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(["causeway", *arguments], stdout=log, stderr=log)

    def stop(self, name):
        process = self.processes.pop(name)
        process.terminate()
        process.wait()

    def kill(self, name):
        """Kills a node or a worker with its runs, as a power cut would."""
        process = self.processes.pop(name)

        # The supervisors of its runs outlive it, and name its folder.
        roots = [process.pid, *processes("-f", f"run-supervisor {self.folder / name}/")]
        for pid in [pid for root in roots for pid in with_descendants(root)]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        process.wait()

    def start_region(self, name, *how):
        port = self.first_port + PORTS_PER_REGION * REGIONS.index(name)
        config = self.folder / f"{name}.toml"
        ports = ["--address", "127.0.0.1", "--port", str(port), "--http-port", str(port + 1)]
        self.run(name, "setup", *how, "--name", name, "--city", name, "--config", config, *ports)
        config.write_text(f'{config.read_text()}\n[adapters.remote]\nlisten = "127.0.0.1:{port + 2}"\n')

        self.spawn(name, "node", "--config", config)
        until(lambda: self.run(name, "task", "list", check=False).returncode == 0)

    def invitation(self, name):
        file = self.folder / f"{name}.token"
        file.write_text(self.run("beijing", "member", "invite", "--for", name, "-q").stdout)
        return file

    def worker_state(self, name):
        return next(
            (one["state"] for one in self.shown(WORKERS[name], "worker", "list")["items"] if one["name"] == name), None
        )

    def start_worker(self, name):
        self.spawn(name, "worker", "run", "--dir", self.folder / name)
        until(lambda: self.worker_state(name) == "ready")

    def add_worker(self, name):
        token = self.shown(WORKERS[name], "worker", "invite", "--pool", "rack")["token"]
        sizes = ["--cores", "8", "--memory", "8G", "--storage", "8G"]
        self.spawn(name, "worker", "join", token, "--name", name, "--dir", self.folder / name, "--foreground", *sizes)
        until(lambda: self.worker_state(name) == "ready")
        self.stop(name)

        settings = Path(self.folder, name, "worker.toml")
        head, _, local = settings.read_text().partition("\n[local]\n")
        settings.write_text(f"{head}\n[local]\nreadable = {self.readable}\n{local}")
        self.start_worker(name)

    def start(self):
        self.start_region("beijing", "--found")
        self.start_region("dalian", "--join", self.invitation("dalian"))

        with ThreadPoolExecutor() as pool:
            pool.submit(until, lambda: self.run("dalian", "member", "approve", "jinhua", check=False).returncode == 0)
            self.start_region("jinhua", "--join", self.invitation("jinhua"))

        # The nodes' own pools are as small as this machine.
        for region in REGIONS[1:]:
            pools = self.shown(region, "pool", "list")["items"]
            self.run(region, "pool", "cordon", next(one["name"] for one in pools if one["region"] == region))

        for name in WORKERS:
            self.add_worker(name)

    def close(self):
        for name in list(self.processes):
            self.kill(name)
