"""What a change is, and the list of all changes.

A change is a generator. It prepares an object, yields a reading of it, and then makes the decision that alters the
reading. Other changes and the backup can happen at the yield. Each change has objects of its own, so no later change
hides the loss of an earlier one. A change that yields several times makes a decision after each.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property
from typing import Any

from api import Api, Reading
from losses import Loss
from shell import wait_for
from world import World

Steps = Iterator[Reading]

WAIT_S = 45


class Stage(IntEnum):
    """Changes that would disturb others come after them."""

    ANY = 0
    # It affects all trade or all members.
    LATE = 1
    # It closes the region, which hides the pools' own states. The disk is lost right after these.
    LAST = 2


class Scene:
    """What one change works with. `name` is unique, and names its objects."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.home = world.home.api
        self.partner = world.peers[0].api

    @cached_property
    def project(self) -> Api:
        """A client of home, in a project that only this change uses."""
        self.home.post("/projects", name=self.name)
        return self.home.in_project(self.name)

    def wait(self, what: str, probe: Callable[[], Any]) -> Any:
        return wait_for(what, probe, WAIT_S)

    def wait_for_state(self, api: Api, path: str, *states: str) -> Any:
        def probe() -> Any:
            found = api.get(path)
            return found if found["state"] in states else None

        return self.wait(f"{path} to be {' or '.join(states)}", probe)


Script = Callable[[Scene], Steps]


@dataclass(frozen=True)
class Change:
    name: str
    # As in "POST /groups/{group}". The trial checks that the change calls each at home.
    routes: tuple[str, ...]
    script: Script
    stage: Stage
    loss: Loss | None
    regions_min: int
    # It leaves its object's files only on the disk that is lost, so they return only if the backup has them.
    needs_backup: bool

    def selectors(self) -> set[str]:
        """Its own name and its module's."""
        return {self.name, self.script.__module__.rpartition(".")[2]}


CHANGES: list[Change] = []


def change(
    *routes: str, stage: Stage = Stage.ANY, loss: Loss | None = None, regions_min: int = 2, needs_backup: bool = False
) -> Callable[[Script], Script]:
    def register(script: Script) -> Script:
        name = script.__name__.replace("_", "-")
        CHANGES.append(Change(name, routes, script, stage, loss, regions_min, needs_backup))
        return script

    return register
