#!/usr/bin/env python3
"""Makes every kind of change that the API has, with a backup among them, and then loses the disk and restores.

docs/internals/trials.md describes the checks.
"""

import argparse
import os
import shutil
import signal
import sys
import time
from collections.abc import Iterable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "marathon"))

import changes  # noqa: F401
import decisions
import losses
import routes
import spending
from change import CHANGES, Scene, Stage
from changes.objects import real_task, submit
from progress import Progress, begin, plan, remaining_steps, steady_readings
from run import ISOLATED, enter_folder, isolate
from shell import Failure, run
from spending import Spending
from withdrawal import Withdrawal
from world import World

# How long the restored region has to act on an outdated row.
QUIET_S = 15

STARTED = time.monotonic()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True, help="the folder with causeway and its plugins")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--regions", type=int, choices=[2, 3], default=2)
    parser.add_argument("--split", action="store_true", help="back up after all preparations and before any decision")
    parser.add_argument("--withdraw", action="store_true", help="withdraw the escrow before the loss")
    parser.add_argument("--only", nargs="+", metavar="NAME", help="only these changes, or the changes in these modules")
    parser.add_argument("--routes", action="store_true", help="only check that every route is accounted for")
    arguments = parser.parse_args()

    known = {name for change in CHANGES for name in change.selectors()}
    if unknown := set(arguments.only or []) - known:
        parser.error(f"no change or module is named {', '.join(sorted(unknown))}")
    for program in ("causeway", "causeway-adapter-fake", "causeway-adapter-rest"):
        if not (arguments.programs / program).is_file():
            parser.error(f"{arguments.programs} has no {program}; run `make build`")
    if os.geteuid() != 0:
        parser.error("the trial runs in its own network namespace, which needs root")
    return arguments


def report(text: str) -> None:
    print(f"{time.monotonic() - STARTED:4.0f} s  {text}")


def take_steps(world: World, everything: list[Progress], steps: Iterable[Progress | None]) -> None:
    for one in steps:
        if one:
            one.advance(world)
            continue

        world.back_up()
        for other in everything:
            other.was_prepared_at_backup = other.reading is not None
            other.was_done_at_backup = other.is_done
        report(f"backed up, with {sum(other.is_done for other in everything)} of {len(everything)} changes made")


def made_in(everything: list[Progress], *stages: Stage) -> list[Progress]:
    return [one for one in everything if one.change.stage in stages and not one.error]


def lose_and_restore(world: World) -> None:
    world.lose_disk()
    report("lost the disk")
    world.restore()
    report("restored and caught up")


def check_with_escrow(world: World, everything: list[Progress], seed: int, problems: list[str]) -> None:
    expected = steady_readings(made_in(everything, Stage.ANY, Stage.LATE))
    before = Spending.read(world)

    # These share one reading. The disk is lost as soon as the last of them is acknowledged.
    take_steps(world, everything, remaining_steps(everything, Stage.LAST, seed))
    last = made_in(everything, Stage.LAST)
    expected |= {one.change.name: one.read() for one in last}
    lose_and_restore(world)

    decisions.wait_for_return(last, expected)
    problems += decisions.compare(world, last, expected)
    world.home.api.post("/region/uncordon")

    made = made_in(everything, Stage.ANY, Stage.LATE)
    decisions.wait_for_return(made, expected)
    time.sleep(QUIET_S)
    problems += decisions.compare(world, made, expected)
    problems += spending.check_nothing_started(before, Spending.read(world))
    problems += spending.check_charges(world, before)


def check_without_escrow(world: World, everything: list[Progress], withdrawal: Withdrawal, problems: list[str]) -> None:
    steady_readings(made_in(everything, Stage.ANY, Stage.LATE))
    withdrawal.withdraw()
    before = Spending.read(world)
    lose_and_restore(world)

    problems += withdrawal.check_holds(before)
    problems += withdrawal.check_release()
    problems += spending.check_charges(world, before)


def run_trial(arguments: argparse.Namespace, world: World, problems: list[str]) -> None:
    """Adds to `problems`, so that a failure keeps those that were found before it."""
    if arguments.routes:
        world.found()
    else:
        world.start()
    problems += routes.check_completeness(world.home.api)
    problems += losses.check_declarations()
    if arguments.routes:
        return

    chosen = [change for change in CHANGES if not arguments.only or change.selectors() & set(arguments.only)]
    everything = begin(world, [change for change in chosen if change.regions_min <= arguments.regions])
    withdrawal = Withdrawal(world) if arguments.withdraw else None
    take_steps(world, everything, plan(everything, arguments.seed, arguments.split))
    report("made the changes")

    try:
        if withdrawal:
            check_without_escrow(world, everything, withdrawal, problems)
        else:
            check_with_escrow(world, everything, arguments.seed, problems)
    finally:
        problems += [f"{one.change.name} could not be made: {one.error}" for one in everything if one.error]

    # A region that can start nothing at all would pass the checks above.
    control = Scene(world, "control")
    submit(control, control.project, real_task(control), "succeeded")


def main() -> int:
    arguments = parse_arguments()
    if ISOLATED not in os.environ:
        isolate()
    run("ip", "link", "set", "lo", "up")

    programs = arguments.programs.resolve()
    folder = enter_folder()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"recovery: {' '.join(sys.argv[1:])}, in {folder}")

    world = World(programs, folder, arguments.regions)
    problems: list[str] = []
    try:
        run_trial(arguments, world, problems)
    except (Failure, KeyboardInterrupt) as error:
        problems.append(str(error) or "interrupted")
    finally:
        world.stop()

    for problem in problems:
        print(f"FAILED: {problem}")
    if problems:
        print(f"The logs are in {folder}")
        return 1

    report("passed")
    shutil.rmtree(folder, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
