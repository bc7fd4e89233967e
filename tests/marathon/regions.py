"""A federation of three regions, with the settings that `causeway setup` writes."""

import json
import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from shell import Word, run, spawn, wait_for


class Region:
    def __init__(self, name: str, program: Path, folder: Path, port: int) -> None:
        self.name = name
        self.program = program
        self.port = port
        self.data = folder / name
        self.config = folder / f"{name}.toml"
        self.log = folder / f"{name}.log"
        self.node: subprocess.Popen[bytes] | None = None

    def run(self, *words: Word) -> str:
        return run(self.program, "--data-dir", self.data, *words)

    def json(self, *words: Word) -> Any:
        return json.loads(self.run(*words, "-o", "json"))

    def set_up(self, *how: Word) -> None:
        listeners: list[Word] = ["--address", "127.0.0.1", "--http-port", self.port, "--port", self.port + 1]
        self.run("setup", *how, "--config", self.config, "--city", self.name.title(), *listeners)
        self.start()

        # Only the site runs tasks.
        for pool in tomllib.loads(self.config.read_text())["pools"]:
            self.run("pool", "cordon", pool["name"])

    def start(self) -> None:
        self.node = spawn(self.log, self.program, "node", "--config", self.config)
        wait_for(f"the node of {self.name}", lambda: self.json("pool", "list"))

    def restart(self) -> None:
        """A planned stop, as by `systemctl restart`."""
        if self.node:
            self.node.terminate()
            self.node.wait()
        self.start()

    def kill(self) -> None:
        if self.node:
            self.node.kill()
            self.node.wait()


class Federation:
    def __init__(self, program: Path, folder: Path, port: int) -> None:
        self.origin = Region("beijing", program, folder, port)
        self.provider = Region("dalian", program, folder, port + 2)
        self.custodian = Region("jinhua", program, folder, port + 4)

    def start_two(self) -> None:
        """Writes the invitations into the current folder."""
        self.origin.set_up("--found", "--name", self.origin.name)
        self.join(self.provider)

    def start(self) -> None:
        self.start_two()

        with ThreadPoolExecutor() as threads:
            joining = threads.submit(self.join, self.custodian)
            wait_for("the vote", lambda: joining.done() or self.provider.json("member", "approve", self.custodian.name))
            joining.result()

    def join(self, region: Region) -> None:
        run(region.program, "setup", "--config", self.origin.config, "--invite", region.name)
        region.set_up("--join", f"{region.name}.token")

    def stop(self) -> None:
        for region in (self.origin, self.provider, self.custodian):
            region.kill()
