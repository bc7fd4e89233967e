"""Plugins that are registered at run time."""

from api import Reading
from change import Scene, Steps, change

PROGRAM = "causeway-adapter-fake"


def register(s: Scene) -> None:
    s.home.post("/adapters", name=s.name, **s.world.plugin(PROGRAM, 1))


def plugin_reading(s: Scene) -> Reading:
    return s.home.reading(f"/adapters/{s.name}", "plugin.sha256")


@change("POST /adapters")
def register_plugin(s: Scene) -> Steps:
    yield plugin_reading(s)
    register(s)


@change("DELETE /adapters/{adapter}")
def remove_plugin(s: Scene) -> Steps:
    register(s)
    yield plugin_reading(s)
    s.home.delete(f"/adapters/{s.name}")


@change("POST /adapters/{adapter}/swap")
def swap_plugin(s: Scene) -> Steps:
    register(s)
    yield plugin_reading(s)
    s.home.post(f"/adapters/{s.name}/swap", s.world.plugin(PROGRAM, 2))


@change("POST /adapters/{adapter}/rollback")
def roll_back_plugin(s: Scene) -> Steps:
    register(s)
    s.home.post(f"/adapters/{s.name}/swap", s.world.plugin(PROGRAM, 2))
    yield plugin_reading(s)
    s.home.post(f"/adapters/{s.name}/rollback")
