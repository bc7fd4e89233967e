"""The training job, as its submitter sees it."""

import json
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from regions import Region
from shell import CommandFailure, Failure, wait_for
from sites.base import Site

# Tells the program when it started, and logs how long it took to exit if it stopped in order.
PROLOGUE = """
export STARTED_AT=$(date +%s.%N)
trap 'exit 75' TERM
trap 'if [ -s last-step-at ]; then echo "exit $CAUSEWAY_FENCE $(cat last-step-at) $(date +%s.%N)"; fi' EXIT
"""


class Progress(NamedTuple):
    """A line of rank 0's log. Its run resumed from `first_step`, and took the next step at `first_at`."""

    fence: str
    step: int
    first_step: int
    at: float
    first_at: float


def wait_for_pool(origin: Region) -> None:
    """A task that is submitted before the site's pool is on sale gets a quote of zero."""

    def is_on_sale() -> bool:
        pools = origin.json("pool", "list")["items"]
        return any(pool["cpu_core_hour_micro"] > 0 and pool["classes"] and not pool["cordoned"] for pool in pools)

    wait_for("the site's pool to be on sale", is_on_sale)


class Task:
    def __init__(self, name: str, origin: Region, site: Site, steps: int = 0) -> None:
        self.origin = origin
        self.site = site
        self.ranks = site.ranks
        self.folder = site.folder / name
        shutil.copytree(Path(__file__).with_name("job"), self.folder)

        command = (
            f"{site.pytorch}/bin/python {site.pytorch}/bin/torchrun pytorch.py" if site.pytorch else "python3 light.py"
        )
        document = {
            "name": name,
            "run": PROLOGUE + command,
            "env": {"STEPS": str(steps)},
            "workdir": ".",
            "ranks": site.ranks,
            "resources": {"cpu": 1, "memory": "2G", "storage": "200M"},
            "placement": {"regions": [site.provider.name]},
            "max_runtime": "14d",
            "checkpoint": {"path": "checkpoints", "every": "5s"},
            "outputs": ["result/"],
        }

        # The undisturbed task, which has a number of steps, is silent until it ends.
        if "hang" in site.planned and not steps:
            document["stall_timeout"] = "2m" if site.pytorch else "1m"

        self.submit(document | site.task_fields())

    def submit(self, document: dict[str, Any]) -> None:
        file = self.folder / "task.json"
        file.write_text(json.dumps(document))
        wait_for_pool(self.origin)
        self.id = self.origin.run("task", "run", file, "-o", "name").strip()

    def has_succeeded(self) -> bool:
        status = self.origin.json("task", "status", self.id)
        if status["state"] in ("failed", "cancelled"):
            raise Failure(f"the task ended as {status['state']}: {status['reason']}")
        return bool(status["state"] == "succeeded")

    def wait_for_step(self, after: float, not_in: str = "", due_in_s: float = 0) -> Progress:
        """Waits for a step later than `after`, in another run than that with the fence `not_in`.

        The time for recovery counts from the disruption, which is `due_in_s` away at most.
        """

        def new_step() -> Progress | None:
            if self.has_succeeded():
                raise Failure("the task succeeded before it had finished")

            log = self.origin.run("task", "logs", self.id, "--stdout", "--tail", 3)
            lines = [line for line in log.splitlines() if line.startswith("{") and line.endswith("}")]
            last = Progress(**json.loads(lines[-1])) if lines else None
            return last if last and last.at > after and last.fence != not_in else None

        return wait_for("the next training step", new_step, due_in_s + self.site.recovery_timeout_s)

    def wait_for_checkpoint(self, progress: Progress) -> None:
        def is_saved() -> bool:
            return bool(self.origin.json("task", "checkpoint", self.id)["fence"] == progress.fence)

        wait_for(f"a checkpoint of run {progress.fence}", is_saved, self.site.recovery_timeout_s)

    def enter(self, rank: int, script: str) -> str:
        command = ["exec", self.id, "--rank", str(rank), "--", "sh", "-c", f"{script} && echo"]
        return wait_for(f"a shell in rank {rank}", lambda: self.origin.run(*command)).strip()

    def finish_from_site(self) -> None:
        """Only the origin opens a shell in a run, but the servers share this machine's files."""
        for work in self.site.folder.glob(f"*/runs/{self.id}-*/work"):
            with suppress(FileNotFoundError):
                (work / "finish").touch()

    def exit_seconds(self) -> dict[str, float]:
        """By fence, the time from a run's last step to its exit, if it stopped in order."""
        seconds: dict[str, float] = {}
        for number in range(1, self.origin.json("task", "status", self.id)["runs"] + 1):
            # A run that never started may have no log.
            with suppress(CommandFailure):
                log = self.origin.run("task", "logs", self.id, "--stdout", "--run", number)
                for fence, stepped_at, exited_at in re.findall(r"^exit (\S+) (\S+) (\S+)$", log, re.MULTILINE):
                    seconds[fence] = max(seconds.get(fence, 0), float(exited_at) - float(stepped_at))
        return seconds

    def results(self) -> list[Any]:
        """Waits for the end, and returns what each rank wrote."""
        wait_for("the end of the task", self.has_succeeded, self.site.recovery_timeout_s)
        self.origin.run("task", "artifacts", self.id, "--output", self.folder)

        files = sorted(self.folder.glob("result/rank-*.json"))
        if len(files) != self.ranks:
            raise Failure(f"only these ranks returned outputs: {[file.name for file in files]}")
        return [json.loads(file.read_text()) for file in files]

    def earlier_outputs(self) -> dict[str, list[str]]:
        """The lines of the other files that `results` has fetched, which the program wrote along the way."""
        top = self.folder / "result"
        files = [file for file in top.rglob("*") if file.is_file() and not file.match("result/rank-*.json")]
        return {str(file.relative_to(top)): file.read_text().splitlines() for file in files}
