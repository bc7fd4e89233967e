"""Makes the changes one step at a time, in an order that the seed decides."""

import json
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from api import ApiFailure, Reading, Write
from change import WAIT_S, Change, Scene, Stage, Steps
from routes import is_call_of
from shell import Failure, wait_for
from world import World

# A reading is final once it has been the same for this long.
STEADY_S = 6
STEADY_TIMEOUT_S = 90


@dataclass
class Progress:
    """How far one change has come."""

    change: Change
    steps: Steps
    reading: Reading | None = None
    # The reading before the latest decision.
    undecided: Any = None
    writes: list[Write] = field(default_factory=list)
    is_done: bool = False
    # Whether the reading has shown the last decision. A later change of the same setting may have reverted it.
    took_effect: bool = False
    error: str | None = None
    was_prepared_at_backup: bool = False
    was_done_at_backup: bool = False

    def read(self) -> Any:
        """An error is a value too, so that it is compared and shown."""
        assert self.reading
        try:
            return self.reading()
        except ApiFailure as error:
            return f"error {error.status}: {error.detail[:200]}"

    def advance(self, world: World) -> None:
        """Takes the next step: the preparation, or a decision. A failure ends only this change."""
        writes = world.home.api.writes
        try:
            if self.reading:
                self.undecided = self.reading()
            writes.clear()
            following = next(self.steps, None)
            self.writes += writes

            if following is None:
                self.is_done = True
                self.check_routes()
                self.took_effect = self.read() != self.undecided
            elif self.reading:
                self.wait_for_effect()
            self.reading = following or self.reading
        except Failure as error:
            self.error = str(error)

    def check_routes(self) -> None:
        for route in self.change.routes:
            if not any(is_call_of(write, route) for write in self.writes):
                raise Failure(f"it did not call {route}")

    def wait_for_effect(self) -> None:
        """A reading that a decision does not alter would prove nothing after the restore."""
        wait_for(f"the reading to differ from {show(self.undecided)}", lambda: self.read() != self.undecided, WAIT_S)


def show(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)[:500]


def begin(world: World, changes: list[Change]) -> list[Progress]:
    return [Progress(change, change.script(Scene(world, change.name))) for change in changes]


def plan(everything: list[Progress], seed: int, is_split: bool) -> Iterator[Progress | None]:
    """Yields the change that takes the next step, or None for the backup, through the stages before the last.

    With `is_split`, the backup has all preparations and no decision.
    """
    chance = random.Random(seed)
    ordinary = [one for one in everything if one.change.stage == Stage.ANY]
    if is_split:
        order = chance.sample(ordinary, len(ordinary)) + chance.sample(ordinary, len(ordinary))
        backup_at = len(ordinary)
    else:
        order = chance.sample(2 * ordinary, 2 * len(ordinary))
        backup_at = chance.randint(0, len(order))

    print(f"the backup follows step {backup_at} of {len(order)}")
    for one in [*order[:backup_at], None, *order[backup_at:]]:
        if one is None or not one.error:
            yield one

    yield from remaining_steps(everything, Stage.ANY, seed)
    yield from remaining_steps(everything, Stage.LATE, seed)


def remaining_steps(everything: list[Progress], stage: Stage, seed: int) -> Iterator[Progress]:
    """Finishes the stage's changes, one after the other."""
    staged = [one for one in everything if one.change.stage == stage]
    for one in random.Random(seed).sample(staged, len(staged)):
        while not one.is_done and not one.error:
            yield one


def steady_readings(made: list[Progress]) -> dict[str, Any]:
    """Waits until every decision shows and no reading moves, and returns the readings by the changes' names."""
    deadline = time.monotonic() + STEADY_TIMEOUT_S
    earlier = {one.change.name: one.read() for one in made}
    while True:
        time.sleep(STEADY_S)
        readings = {one.change.name: one.read() for one in made}
        moving = [one for one in made if readings[one.change.name] != earlier[one.change.name]]
        unaltered = [one for one in made if not one.took_effect and readings[one.change.name] == one.undecided]

        if not moving and not unaltered:
            return readings
        if time.monotonic() > deadline:
            for one in moving:
                one.error = f"its reading does not settle: {show(readings[one.change.name])}"
            for one in unaltered:
                one.error = f"its decision did not alter its reading: {show(one.undecided)}"
            return readings
        earlier = readings
