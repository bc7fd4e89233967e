#!/usr/bin/env python3
"""Trains on several servers through a seeded list of disruptions, then checks the weights, the outputs and the bill.

docs/internals/trials.md describes the set-up and the checks.
"""

import argparse
import contextlib
import importlib
import itertools
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import bill
from disruptions import Disruptor, plan, shuffled_kinds
from machines import create_network
from regions import Federation
from shell import CommandFailure, Failure
from sites.base import Site
from task import Task

# Set when this program runs again inside its namespaces.
ISOLATED = "MARATHON_ISOLATED"


def parse_arguments() -> tuple[argparse.Namespace, type[Site], list[str]]:
    """Also returns the site and the kinds of disruption, in order."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the folder with causeway and its plugins")
    parser.add_argument("--site", choices=["workers", "slurm", "slurm-ssh", "kubelets"], default="workers")
    parser.add_argument("--program", choices=["light", "torchrun"], default="light")
    parser.add_argument("--pytorch", type=Path, help="the environment that has bin/torchrun")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--slack", type=float, default=10, help="seconds by which a run's bill may differ")
    parser.add_argument("--recovery", type=float, help="fail if a dead server costs more seconds than this")
    parser.add_argument("--port", type=int, default=27500, help="the first of the nodes' six ports")
    parser.add_argument("--lose-origin", action="store_true", help="lose the origin for good, and then a server")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--count", type=int, default=20, help="the number of disruptions")
    which.add_argument("--each", action="store_true", help="each of the site's disruptions once")
    which.add_argument("--only", nargs="+", metavar="KIND", help="these disruptions, in this order")
    arguments = parser.parse_args()

    module = importlib.import_module(f"sites.{arguments.site.replace('-', '_')}")
    site: type[Site] = getattr(module, arguments.site.title().replace("-", ""))
    count = len(site.disruptions) if arguments.each else arguments.count
    kinds = arguments.only or shuffled_kinds(arguments.seed, site.disruptions, count)

    if not kinds or not set(kinds) <= set(site.disruptions):
        parser.error(f"choose one or more of the site's disruptions: {', '.join(site.disruptions)}")
    if (arguments.program == "torchrun") != bool(arguments.pytorch):
        parser.error("--program torchrun and --pytorch need each other")
    if not (arguments.programs / "causeway").is_file():
        parser.error(f"{arguments.programs} has no causeway; run `make build`")
    if site.isolated and os.geteuid() != 0:
        parser.error("the servers are network namespaces, which need root")
    return arguments, site, kinds


def isolate() -> None:
    """Runs this program again, where it opens no port and leaves no process. The shell reaps orphans."""
    os.environ[ISOLATED] = "1"
    unshare = ["unshare", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
    os.execvp("unshare", [*unshare, "bash", "-c", '"$@"; exit', "init", sys.executable, "-Bu", *sys.argv])


def enter_folder() -> Path:
    """Makes a folder for everything, and hides the caller's own settings from the commands."""
    folder = Path(tempfile.mkdtemp(prefix="marathon-"))
    folder.chmod(0o755)
    os.chdir(folder)

    (folder / "xdg").mkdir(0o700)
    for name in ("XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        os.environ[name] = str(folder / "xdg")
    for name in ("ADDR", "TOKEN", "CONTEXT", "PROJECT", "CONFIG"):
        os.environ.pop(f"CAUSEWAY_{name}", None)
    return folder


def compare_outputs(found: dict[str, list[str]], expected: dict[str, list[str]], ranks: int) -> None:
    names = {"best.pt", *(f"history-{rank}.csv" for rank in range(ranks))}
    if found.keys() != names or expected.keys() != names:
        raise Failure(f"the outputs are {sorted(found)}, and those of an undisturbed run {sorted(expected)}")

    for name in sorted(names):
        for number, (line, wanted) in enumerate(itertools.zip_longest(found[name], expected[name]), 1):
            if line != wanted:
                raise Failure(f"line {number} of {name} is {line!r}, and in an undisturbed run {wanted!r}")


def race(arguments: argparse.Namespace, federation: Federation, site: Site) -> None:
    task = Task("marathon", federation.origin, site)
    disruptor = Disruptor(federation, task)
    deaths_s = []
    for number, planned in enumerate(plan(arguments.seed, site.planned, site.ranks), 1):
        print(f"{number:2}. {planned.kind:14} rank {planned.rank}: ", end="", flush=True)
        seconds = disruptor.apply(planned)
        print(f"training after {seconds:5.1f} s, in run {disruptor.progress.fence} at step {disruptor.progress.step}")
        if planned.kind == "die":
            deaths_s.append(seconds)

    if arguments.lose_origin:
        print(f"without the origin: training after {disruptor.lose_origin():5.1f} s, in run {disruptor.progress.fence}")
        task.finish_from_site()
    else:
        task.enter(0, "touch finish")

    results = task.results()
    steps = results[0]["steps"]

    undisturbed = Task("undisturbed", federation.custodian if arguments.lose_origin else federation.origin, site, steps)
    expected = undisturbed.results()
    if [rank["weights"] for rank in results] != [rank["weights"] for rank in expected]:
        raise Failure(f"after {steps} steps, the weights differ from an undisturbed run's")
    print(f"after {steps} steps, the weights of every rank equal an undisturbed run's")

    compare_outputs(task.earlier_outputs(), undisturbed.earlier_outputs(), site.ranks)
    print("so do the best model and the history of every rank")

    if arguments.lose_origin:
        print("the bill is not checked: a lost origin confirms no receipts")
    else:
        bill.check(federation, task, results[0]["journal"], arguments.slack)
        print(f"the bill equals the work kept, within {arguments.slack:g} s for each run")

    if deaths_s:
        print(f"from a server's death to the next step: at most {max(deaths_s):.1f} s")
        if arguments.recovery and max(deaths_s) > arguments.recovery:
            raise Failure(f"the target is {arguments.recovery:g} s")


def print_evidence(federation: Federation) -> None:
    for command in (
        "task events marathon --columns at,event,reason,detail,cause",
        "task logs marathon --merge --tail 30",
        "receipt list",
    ):
        with contextlib.suppress(CommandFailure):
            print(f"\n$ causeway {command}\n{federation.origin.run(*command.split())}")


def main() -> int:
    arguments, site_type, kinds = parse_arguments()
    if site_type.isolated and ISOLATED not in os.environ:
        site_type.prepare()
        isolate()

    program = arguments.programs.resolve() / "causeway"
    pytorch = arguments.pytorch and arguments.pytorch.resolve()
    folder = enter_folder()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"marathon: {arguments.program} on {arguments.site}, seed {arguments.seed}, in {folder}")

    federation = Federation(program, folder, arguments.port)
    site = site_type(federation.provider, folder, kinds, pytorch)
    try:
        if site.isolated:
            create_network(folder)
        federation.start()
        site.start()
        race(arguments, federation, site)
    except (Failure, KeyboardInterrupt) as error:
        print_evidence(federation)
        print(f"FAILED: {str(error) or 'interrupted'}\nThe logs are in {folder}")
        return 1
    finally:
        site.stop()
        federation.stop()

    shutil.rmtree(folder, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
