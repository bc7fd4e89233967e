"""A real image registry, and podman with storage of its own for each machine."""

import json
import shutil
import socket
import subprocess
from pathlib import Path

from machines import HEAD
from shell import run, spawn, wait_for

PORT = 5000
IMAGE = f"{HEAD}:{PORT}/marathon:1"


class Registry:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.process: subprocess.Popen[bytes] | None = None

    def create(self) -> None:
        """Serves an image that has only a shell. Its libraries and Python are the machine's `/usr`."""
        root = self.folder / "root"
        (root / "bin").mkdir(parents=True)
        shutil.copy("/bin/sh", root / "bin/sh")
        for name in ("lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        run("tar", "-C", root, "-cf", self.folder / "root.tar", ".")

        storage = {"filesystem": {"rootdirectory": str(self.folder / "blobs")}}
        config = {"version": "0.1", "storage": storage, "http": {"addr": f"{HEAD}:{PORT}"}}
        (self.folder / "registry.yml").write_text(json.dumps(config))
        (self.folder / "registries.conf").write_text(f'[[registry]]\nlocation = "{HEAD}:{PORT}"\ninsecure = true\n')
        self.start()

        podman = self.engine("head")
        run(podman, "import", self.folder / "root.tar", IMAGE)
        run(podman, "push", IMAGE)

    def engine(self, host: str) -> Path:
        own = self.folder / host
        own.mkdir()
        wrapper = own / "podman"
        wrapper.write_text(
            f"#!/bin/sh\nexport CONTAINERS_REGISTRIES_CONF={self.folder}/registries.conf\n"
            f"exec podman --root {own}/graph --runroot {own}/run --tmpdir {own}/tmp --storage-driver vfs "
            '--events-backend none --cgroup-manager cgroupfs "$@"\n'
        )
        wrapper.chmod(0o755)
        return wrapper

    def start(self) -> None:
        def is_listening() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((HEAD, PORT)) == 0

        program = run(Path(__file__).parents[3] / "scripts/registry.sh").strip()
        self.process = spawn(self.folder / "registry.log", program, "serve", self.folder / "registry.yml")
        wait_for("the image registry", is_listening)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
