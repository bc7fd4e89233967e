"""The trial without the escrow: a project's policy withdraws it, so the restored region has only its backup.

Nothing may then start, be charged or leave the region until the release, and nothing may run twice after it.
"""

import time
from collections.abc import Callable

from api import ApiFailure
from change import Scene
from changes.data import new_dataset, new_volume
from changes.machines import book, rent
from changes.objects import real_task, submit
from decisions import held_projects
from shell import wait_for
from spending import Spending, check_nothing_started
from world import HOME, PARTNER, World

PROJECT = "clinic"

# The depositor polls every five seconds.
WITHDRAWAL_S = 8
QUIET_S = 20


class Withdrawal:
    def __init__(self, world: World) -> None:
        """Creates the project, so that the backup has it without its policy."""
        self.world = world
        self.home = world.home.api
        self.scene = Scene(world, PROJECT)
        self.dataset = new_dataset(self.scene, HOME, "--copies", 1)
        self.cancelled: set[str] = set()

    def confine(self) -> None:
        self.world.home.run("project", "policy", PROJECT, "--providers", HOME, "--custodians", "none")

    def withdraw(self) -> None:
        self.confine()
        wait_for("the escrow to have no holder", lambda: not self.home.get(f"/projects/{PROJECT}/policy")["escrow"])
        time.sleep(WITHDRAWAL_S)
        self.cancelled = {task["id"] for task in self.home.items("/tasks", state="cancelled")}

    def check_holds(self, before: Spending) -> list[str]:
        projects = {project["name"] for project in self.home.items("/projects")}
        problems = [f"project {project} is not held" for project in sorted(projects - held_projects(self.world))]

        s = self.scene
        attempts: dict[str, Callable[[], object]] = {
            "volume": lambda: new_volume(s, s.project),
            "machine": lambda: rent(s, s.project),
            "booking": lambda: book(s, s.project),
            "copy": lambda: s.project.put(f"{self.dataset}/copies/{PARTNER}"),
        }
        for kind, attempt in attempts.items():
            if is_accepted(attempt):
                problems.append(f"the held project got a {kind} at the partner")

        # A task may be accepted, as long as it waits.
        is_accepted(lambda: submit(s, s.project, real_task(s)))
        time.sleep(QUIET_S)
        problems += check_nothing_started(before, Spending.read(self.world))

        return [f"before the release, {problem}" for problem in problems]

    def release(self) -> None:
        """Repeats the cancellations and the restriction, as the manual says, and releases all projects."""
        for task in self.home.items("/tasks"):
            if not task["ended_at"] and (task["id"] in self.cancelled or task["project"] == PROJECT):
                self.home.post(f"/tasks/{task['id']}/cancel")
        for hold in self.home.get("/restore/holds")["projects"]:
            for service in hold["services"]:
                self.home.in_project(hold["project"]).delete(f"/services/{service}")
        self.confine()

        for project in held_projects(self.world):
            self.home.delete(f"/restore/holds/{project}")

    def check_release(self) -> list[str]:
        before = Spending.read(self.world)
        self.release()
        time.sleep(QUIET_S)
        return [f"after the release, {problem}" for problem in check_nothing_started(before, Spending.read(self.world))]


def is_accepted(attempt: Callable[[], object]) -> bool:
    try:
        attempt()
    except ApiFailure as error:
        if "restore" not in error.detail:
            raise
        return False
    return True
