"""Puts llama.cpp and a stand-in through faults and planned events. Usage: main.py [EVENT...]; see docs/internals/trials.md."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from federation import WORKERS, Federation, until
from huggingface_hub import snapshot_download
from load import Load

ROOT = Path(__file__).parents[5]
WEIGHTS = Path(sys.prefix, "share", "smol-q8.gguf")
SERVICES = ["llama", "volume"]
# The stand-in sleeps on each request, so every event meets requests in flight.
LOADS = {"llama": {"threads": 2, "pause": 3}, "volume": {"threads": 6, "pause": 0, "fields": {"delay": 0.8}}}
PLANNED = ["drain", "reboot", "update", "bad_update"]
SUCCESS_MIN = 0.999


def prepare_weights():
    if not WEIGHTS.exists():
        files = ["config.json", "tokenizer*.json", "model.safetensors"]
        folder = snapshot_download("HuggingFaceTB/SmolLM2-135M-Instruct", allow_patterns=files)
        with tempfile.TemporaryDirectory(dir=WEIGHTS.parent) as drafts:
            full = Path(drafts, "full.gguf")
            small = Path(drafts, "small.gguf")
            subprocess.run([sys.executable, ROOT / "examples/serve/to_gguf.py", folder, full], check=True)
            subprocess.run([f"{sys.prefix}/bin/llama-quantize", full, small, "Q8_0"], check=True, capture_output=True)
            small.rename(WEIGHTS)


def document(name, version):
    """Both have a fixed port. In the version `failing` they pass their probes and fail their requests."""
    if name == "llama":
        key = "--api-key unknown" if version == "failing" else ""
        options = f"--alias smol --host 127.0.0.1 --port $PORT --ctx-size 512 --parallel 2 --offline {key}"
        options += " --threads 1 --poll 0 --no-warmup --cache-ram 0 --chat-template chatml"
        task = {"run": f"echo $$ > pid; exec {sys.prefix}/bin/llama-server --model {WEIGHTS} {options}"}
    else:
        task = {"run": "exec python3 engine.py", "inputs": [{"path": "engine.py", "from": "engine.py"}]}

    return task | {
        "name": name,
        "env": {"VERSION": version},
        "resources": {"cpu": 1, "memory": "768MiB" if name == "llama" else "128MiB", "storage": "64MiB"},
        "grace_period": "2s",
        "placement": {"exclude_regions": ["beijing"]},
        "service": {"model": "smol", "port": 8000, "replicas": 2, "concurrency": 8, "surge": 2},
    }


class Trial:
    def __init__(self, federation):
        self.federation = federation
        self.loads = {}
        # The replicas of a lost region remain until their leases expire.
        self.is_region_lost = False

    def status(self, name):
        return self.federation.get(f"/v1/services/{name}")

    def tasks(self, name, region=None):
        replicas = self.status(name)["replicas"]
        return {one["task"] for one in replicas if region in (None, one["region"])}

    def settle(self, name, without=frozenset()):
        def is_settled():
            status = self.status(name)
            ready = [one for one in status["replicas"] if one["state"] == "ready" and one["task"] not in without]
            return (
                status["state"] == "ready" and len(ready) == 2 and (self.is_region_lost or len(status["replicas"]) == 2)
            )

        until(is_settled)

    @contextlib.contextmanager
    def planned(self):
        """Fails if a service has fewer than two ready replicas meanwhile. The gateway's queue would hide that."""
        ended = threading.Event()

        def watch():
            while not ended.wait(1):
                for name in SERVICES:
                    status = self.status(name)
                    assert status["ready"] >= 2, f"a replica left before its replacement was ready: {status}"

        with ThreadPoolExecutor() as pool:
            watching = pool.submit(watch)
            try:
                yield
                for name in SERVICES:
                    self.settle(name)
            finally:
                ended.set()
            watching.result()

    def up(self, version):
        for name in SERVICES:
            self.federation.run("beijing", "service", "up", "-", text=json.dumps(document(name, version)))

    def start(self):
        self.up("one")
        for name in SERVICES:
            self.settle(name)
            key = self.federation.run("beijing", "service", "key", "create", name, "trial").stdout.strip()
            self.loads[name] = Load(self.federation.url, "smol", key, **LOADS[name])

    def broken(self):
        """The stand-in returns 500, and llama.cpp freezes."""
        victims = {name: min(self.tasks(name)) for name in SERVICES}
        self.loads["llama"].killed.add(victims["llama"])
        self.federation.run("beijing", "exec", victims["volume"], "--", "touch", "broken")
        self.federation.run("beijing", "exec", victims["llama"], "--", "sh", "-c", "kill -STOP $(cat pid)")

        for name in SERVICES:
            self.settle(name, without={victims[name]})

    def busiest_worker(self):
        workers = self.federation.shown("dalian", "worker", "list")["items"]
        busiest = max(workers, key=lambda worker: worker["runs"])
        assert busiest["runs"], "no replica runs on a worker"
        return busiest["name"]

    def drain(self):
        worker = self.busiest_worker()
        self.federation.run("dalian", "worker", "drain", worker, "--deadline", "10m", "--timeout", "3m")
        self.federation.run("dalian", "worker", "uncordon", worker)

    def reboot(self):
        worker = self.busiest_worker()
        shutdown = ["causeway", "host", "shutdown", "--worker-dir", self.federation.folder / worker]
        subprocess.run(shutdown, check=True, capture_output=True, timeout=180)
        self.federation.stop(worker)

        # The machine has not really booted again, which would have opened it.
        subprocess.run([*shutdown, "--cancel"], check=True, capture_output=True)
        self.federation.start_worker(worker)

    def update(self):
        old = {name: self.tasks(name) for name in SERVICES}
        self.up("two")
        for name in SERVICES:
            self.settle(name, without=old[name])

    def bad_update(self):
        good = {name: self.status(name)["version"] for name in SERVICES}
        self.up("failing")
        for name in SERVICES:
            until(lambda name=name: self.status(name)["version"] == good[name])
            assert "its requests fail" in self.status(name)["versions"][-1]["broken"]

    def lost_region(self):
        lost = {name: self.tasks(name, "dalian") for name in SERVICES}
        assert any(lost.values()), "no replica runs in dalian"
        for name in SERVICES:
            self.loads[name].killed |= lost[name]

        for name in ["dalian", *(worker for worker, region in WORKERS.items() if region == "dalian")]:
            self.federation.kill(name)
        self.is_region_lost = True

        for name in SERVICES:
            self.settle(name, without=lost[name])

    def describe(self):
        for name in SERVICES:
            print(self.federation.run("beijing", "service", "status", name, check=False).stdout)
        for load in self.loads.values():
            print(*load.errors[:10], sep="\n")

    def run(self, events):
        totals = {name: Counter() for name in SERVICES}
        for event in events:
            began = time.monotonic()
            time.sleep(2)
            with self.planned() if event in PLANNED else contextlib.nullcontext():
                getattr(self, event)()

            for name, load in self.loads.items():
                counts, slowest = load.take()
                totals[name] += counts
                print(f"{event}, {time.monotonic() - began:.0f} s, {name}: {dict(counts)}, slowest {slowest:.1f} s")

        for name, load in self.loads.items():
            load.stop()
            totals[name] += load.take()[0]
            print(f"{name}: {dict(totals[name])}", *load.errors[:10], sep="\n  ")
        return all(
            total["served"] >= max(1, SUCCESS_MIN * (total["served"] + total["failed"])) for total in totals.values()
        )


def main():
    sys.stdout.reconfigure(line_buffering=True)
    cache = os.environ.get("CAUSEWAY_CACHE", Path.home() / ".cache/causeway")
    programs = os.environ.get("CAUSEWAY_BIN", Path(os.environ.get("CARGO_TARGET_DIR", f"{cache}/target"), "debug"))
    os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"
    prepare_weights()

    folder = Path(tempfile.mkdtemp())
    folder.chmod(0o755)
    os.chdir(folder)
    shutil.copy(Path(__file__).parents[1] / "engine.py", ".")
    os.environ["XDG_CONFIG_HOME"] = str(folder / "config")
    for name in ["ADDR", "TOKEN", "CONTEXT", "PROJECT"]:
        os.environ.pop(f"CAUSEWAY_{name}", None)

    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    print(f"the nodes' logs are in {folder}")
    federation = Federation(folder, int(os.environ.get("FIRST_PORT", "24720")))
    trial = Trial(federation)
    try:
        federation.start()
        trial.start()
        has_held = trial.run(sys.argv[1:] or ["broken", *PLANNED, "lost_region"])
    except Exception:
        trial.describe()
        raise
    finally:
        federation.close()

    if not has_held:
        sys.exit(f"fewer than {SUCCESS_MIN:.1%} of the requests succeeded")
    shutil.rmtree(folder)
    print("passed")


main()
