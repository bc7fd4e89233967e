#!/usr/bin/env python3
"""Kills real training and workflow libraries at seeded moments, and compares their results with undisturbed runs.

docs/internals/trials.md describes the programs and the checks. The sites are those of the marathon.
"""

import argparse
import json
import os
import random
import re
import shutil
import signal
import sqlite3
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NamedTuple

from machines import create_network
from regions import Federation, Region
from run import ISOLATED, enter_folder, isolate
from shell import CommandFailure, Failure, wait_for
from sites.base import Site
from sites.slurm import Slurm
from sites.slurm_ssh import SlurmSsh
from sites.workers import Workers
from task import Task

SITES: dict[str, type[Site]] = {"workers": Workers, "slurm": Slurm, "slurm-ssh": SlurmSsh}
STEPS = 40
SAVE_EVERY = 5
# Longer than the 40 s after which a quiet folder could pass for a finished save.
HELD_IN_SAVE_S = 55
# Long enough for the latest save to leave the server.
HELD_AT_STEP_S = 15


class Program(NamedTuple):
    command: str
    fields: dict[str, Any]
    is_killed: bool = True


def saved_in(path: str) -> dict[str, Any]:
    return {"checkpoint": {"path": path, "every": "5s"}}


SNAKEMAKE = "python -m snakemake --cores 1 --scheduler greedy"
PROGRAMS = {
    "transformers": Program("python train_transformers.py", saved_in("checkpoints")),
    "orbax": Program("python train_orbax.py", saved_in("checkpoints")),
    "optuna": Program("python tune_optuna.py", saved_in("checkpoints")),
    "snakemake": Program(f"{SNAKEMAKE} --unlock && {SNAKEMAKE} --rerun-incomplete", saved_in(".")),
    "orbax-gang": Program(
        "python train_orbax.py", saved_in("checkpoints") | {"ranks": 2, "shared_folder": "checkpoints"}
    ),
    "megatron": Program(
        "python -m torch.distributed.run build_megatron.py", {"ranks": 2, "shared_folder": "data"}, is_killed=False
    ),
}


class Moment(NamedTuple):
    """`name` is as in libraries/moments.py, and `fence` is that of the run that has reached it."""

    name: str
    fence: str


def plan_moments(seeded: random.Random) -> list[str]:
    """Three moments after the first regular save, of which one is inside a save."""
    save = seeded.randrange(2 * SAVE_EVERY, STEPS, SAVE_EVERY)
    steps = seeded.sample(range(SAVE_EVERY + 1, STEPS), 2)
    return [f"save-{save}", *(f"step-{step}" for step in steps)]


class LibraryTask(Task):
    def __init__(self, name: str, origin: Region, site: Site, program: Program, moments: list[str]) -> None:
        self.origin = origin
        self.site = site
        self.ranks = program.fields.get("ranks", 1)
        self.folder = site.folder / name
        shutil.copytree(Path(__file__).with_name("libraries"), self.folder)

        variables = {
            "PATH": f"{site.pytorch}/bin:$PATH",
            "XDG_CACHE_HOME": "$TMPDIR/cache",
            "PYTHONDONTWRITEBYTECODE": "1",
            "HF_HUB_OFFLINE": "1",
            "JAX_PLATFORMS": "cpu",
            "STEPS": str(STEPS),
            "SAVE_EVERY": str(SAVE_EVERY),
            "MOMENTS": " ".join(moments),
        }
        document = {
            "name": name,
            "run": program.command,
            "env": variables,
            "workdir": ".",
            "resources": {"cpu": 1, "memory": "2G", "storage": "200M"},
            "placement": {"regions": [site.provider.name]},
            "max_runtime": "2h",
            "outputs": ["result/"],
        }
        self.submit(document | program.fields)

    def reached(self) -> list[Moment]:
        """The moments that the latest run has reached."""
        log = self.origin.run("task", "logs", self.id, "--stdout", "--rank", 0)
        return [Moment(*found) for found in re.findall(r"^reached (\S+) in (\S+)$", log, re.MULTILINE)]

    def wait_for_moment(self, names: list[str], handled: list[Moment]) -> Moment | None:
        """Waits until a run is held at one of `names`. Returns `None` if the task succeeds instead."""

        def probe() -> Moment | bool:
            held = [moment for moment in self.reached() if moment.name in names and moment not in handled]
            return held[0] if held else self.has_succeeded()

        found = wait_for("the next moment", probe, self.site.recovery_timeout_s)
        return found if isinstance(found, Moment) else None

    def kill_rank(self, rank: int, fence: str) -> None:
        """Cuts the power of a rank's server, and waits for another run than that with `fence`."""
        with self.site.die(self.enter(rank, "hostname")):
            wait_for(
                "the next run",
                lambda: any(moment.fence != fence for moment in self.reached()) or self.has_succeeded(),
                self.site.recovery_timeout_s,
            )

    def saved_trials(self) -> set[tuple[int, float]]:
        """The numbers and values of the Optuna trials in the latest checkpoint."""
        folder = self.folder / "saved"
        shutil.rmtree(folder, ignore_errors=True)
        wait_for("a checkpoint", lambda: self.origin.json("task", "checkpoint", self.id))
        self.origin.run("task", "checkpoint", self.id, "--output", folder)

        with closing(sqlite3.connect(folder / "study.db")) as database:
            query = "SELECT number, value FROM trials JOIN trial_values USING (trial_id) WHERE state = 'COMPLETE'"
            return set(database.execute(query))


def kill_at_moments(name: str, task: LibraryTask, moments: list[str], seeded: random.Random) -> set[tuple[int, float]]:
    """Returns the Optuna trials that had been saved at any of the kills."""
    remaining = set(moments)
    handled: list[Moment] = []
    saved_trials: set[tuple[int, float]] = set()

    while moment := task.wait_for_moment(moments, handled):
        handled.append(moment)
        if moment.name not in remaining:
            task.enter(0, f'touch "$TMPDIR/pass-{moment.name}"')
            continue

        remaining.remove(moment.name)
        time.sleep(HELD_IN_SAVE_S if moment.name.startswith("save") else HELD_AT_STEP_S)
        if name == "optuna":
            saved_trials |= task.saved_trials()

        rank = seeded.randrange(task.ranks)
        print(f"{name}: killing rank {rank} at {moment.name}")
        task.kill_rank(rank, moment.fence)

    if remaining:
        raise Failure(f"the program never reached {', '.join(sorted(remaining))}")
    last_fence = task.reached()[-1].fence
    if Moment("step-1", last_fence) in task.reached():
        raise Failure("the last run started from the beginning")
    return saved_trials


def try_program(name: str, origin: Region, site: Site, seed: int) -> None:
    program = PROGRAMS[name]
    seeded = random.Random(f"{seed} {name}")
    moments = plan_moments(seeded) if program.is_killed else []

    task = LibraryTask(name, origin, site, program, moments)
    saved_trials = kill_at_moments(name, task, moments, seeded) if moments else set()
    results = task.results()

    if name == "optuna":
        trials = {(number, value) for number, value in results[0]}
        if len(trials) != STEPS or not saved_trials or not saved_trials <= trials:
            raise Failure(f"of {len(saved_trials)} saved trials, {len(saved_trials & trials)} are in the {len(trials)}")
        print(f"{name}: the study has all {len(saved_trials)} trials that were saved before a kill")
    elif program.is_killed:
        expected = LibraryTask(f"{name}-undisturbed", origin, site, program, []).results()
        if results != expected:
            raise Failure(f"the results {json.dumps(results)} differ from an undisturbed run's {json.dumps(expected)}")
        print(f"{name}: the results equal an undisturbed run's")
    else:
        if len(set(results)) != 1:
            raise Failure("the ranks read different samples")
        print(f"{name}: all ranks read the same samples")

    wait_for("the removal of the shared folders", lambda: not any((site.folder / "shared").iterdir()))


def print_evidence(origin: Region, name: str) -> None:
    for command in (f"task events {name} --columns at,event,reason,detail", f"task logs {name} --merge --tail 30"):
        with suppress(CommandFailure):
            print(f"\n$ causeway {command}\n{origin.run(*command.split())}")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the folder with causeway and its plugins")
    parser.add_argument("--environment", type=Path, required=True, help="the Python environment with the libraries")
    parser.add_argument("--site", choices=list(SITES), default="workers")
    parser.add_argument("--only", nargs="+", choices=list(PROGRAMS), default=list(PROGRAMS))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port", type=int, default=27500, help="the first of the nodes' six ports")
    arguments = parser.parse_args()

    if not (arguments.programs / "causeway").is_file():
        parser.error(f"{arguments.programs} has no causeway; run `make build`")
    if not (arguments.environment / "bin/python").is_file():
        parser.error(f"{arguments.environment} has no bin/python; `make trial-libraries` creates an environment")
    if os.geteuid() != 0:
        parser.error("the servers are network namespaces, which need root")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if ISOLATED not in os.environ:
        SITES[arguments.site].prepare()
        isolate()

    causeway = arguments.programs.resolve() / "causeway"
    environment = arguments.environment.resolve()
    folder = enter_folder()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"libraries on {arguments.site}, seed {arguments.seed}, in {folder}")

    federation = Federation(causeway, folder, arguments.port)
    site = SITES[arguments.site](federation.provider, folder, ["die"], environment)
    site.ranks = 2
    site.shared = folder / "shared"
    site.shared.mkdir()

    name = arguments.only[0]
    try:
        create_network(folder)
        federation.start()
        site.start()
        for name in arguments.only:
            try_program(name, federation.origin, site, arguments.seed)
    except (Failure, KeyboardInterrupt) as error:
        print_evidence(federation.origin, name)
        print(f"FAILED: {name}: {str(error) or 'interrupted'}\nThe logs are in {folder}")
        return 1
    finally:
        site.stop()
        federation.stop()

    shutil.rmtree(folder, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
