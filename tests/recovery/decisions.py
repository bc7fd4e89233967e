"""Compares the readings after a restore with those from before the loss."""

import time
from typing import Any

from progress import Progress, show
from routes import is_call_of
from world import World

RETURN_TIMEOUT_S = 40


def held_projects(world: World) -> set[str]:
    return {hold["project"] for hold in world.home.api.get("/restore/holds")["projects"]}


def may_be_lost(one: Progress) -> bool:
    if one.change.needs_backup:
        return not one.was_prepared_at_backup
    return one.change.loss is not None and not one.was_done_at_backup


def wait_for_return(made: list[Progress], expected: dict[str, Any]) -> None:
    """Workers and plugins need some seconds to connect again. `compare` reports what has not returned."""
    deadline = time.monotonic() + RETURN_TIMEOUT_S
    missing = [one for one in made if not may_be_lost(one)]
    while missing and time.monotonic() < deadline:
        missing = [one for one in missing if one.read() != expected[one.change.name]]
        time.sleep(2 if missing else 0)


def compare(world: World, made: list[Progress], expected: dict[str, Any]) -> list[str]:
    """Each decision must be back or held, unless it is a known loss."""
    held = held_projects(world)
    problems = []
    for one in made:
        name = one.change.name
        found = one.read()
        is_back = found == expected[name]

        if may_be_lost(one):
            # If the backup lacks the object too, its lost deletion looks like one that is back.
            if is_back and one.was_prepared_at_backup:
                problems.append(f"{name} is back, although it is listed as {one.change.loss}")
        elif not is_back and name in held:
            print(f"{name} is held")
        elif not is_back:
            problems.append(f"{describe(one)}\n    before: {show(expected[name])}\n    after:  {show(found)}")
    return problems


def describe(one: Progress) -> str:
    if one.was_done_at_backup:
        moment = "decided before"
    elif one.was_prepared_at_backup:
        moment = "prepared before and decided after"
    else:
        moment = "prepared and decided after"

    calls = [write for write in one.writes if any(is_call_of(write, route) for route in one.change.routes)]
    escrow = f"; Causeway-Escrow: {calls[-1].escrow}" if calls else ""
    return f"{one.change.name} is neither back nor held ({', '.join(one.change.routes)}; {moment} the backup{escrow})"
