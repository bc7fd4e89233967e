"""Addresses, which name files or the task that made them: `task:NAME/PATH`, `data:NAME@VERSION` and `service:NAME`.

The node resolves those of tasks and datasets. The `causeway` program has the rules for services, for a task's ancestors,
and for what a repeated task inherits, so these calls run it.
"""

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self
from urllib.parse import quote

from . import _program
from ._http import Connection
from .models import Dataset, Json, Service, Task

Address = Task | Dataset | Service | str
"""A task's id or name, `task:NAME/PATH`, `data:NAME@VERSION`, `service:NAME`, or the object itself."""

Option = bool | int | float | str | os.PathLike[str] | Sequence[str] | Mapping[str, object] | None
"""The value of an option of `causeway run`. A list repeats the option, and a mapping gives `NAME=VALUE` for each item."""

# These decide what `causeway run` does with a document, which the SDK submits itself.
_NOT_SETTINGS = ("detach", "dry_run", "output", "print", "verbose")


@dataclass(frozen=True)
class Recipe(Task):
    """A task, with all that is needed to explain it and to run it again."""

    # As the node resolved it: datasets have their versions, and uploads their digests.
    document: Json = field(repr=False)
    git_commit: str | None
    parameters: dict[str, str]
    metrics: dict[str, float]
    # The ids of the tasks that it waited for or resumed, and of those that wrote its datasets.
    parents: list[str]
    # The address of each input that another task returned, by the input's path.
    task_inputs: dict[str, str]
    # The uploads and datasets that are gone, or that the caller may not read.
    unavailable_inputs: list[str]

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(
            **vars(Task.parse(raw)),
            document=raw["document"],
            git_commit=raw["git_commit"],
            parameters=raw["parameters"],
            metrics=raw["metrics"],
            parents=raw["parents"],
            task_inputs=raw["task_inputs"],
            unavailable_inputs=raw["unavailable_inputs"],
        )


def address_text(address: Address) -> str:
    match address:
        case Task():
            return address.id
        case Dataset():
            return f"data:{address.reference}"
        case Service():
            return f"service:{address.name}"
    return address


def recipes(connection: Connection, address: Address) -> list[Recipe]:
    shown = _program.run(connection, "show", "--", address_text(address))
    return [Recipe.parse(item) for item in json.loads(shown)["items"]]


def task_path(connection: Connection, task: Task | str) -> str:
    """The route of a task, of the one that wrote a dataset's version, or of a replica of a service's current version."""
    text = address_text(task)
    if text.startswith("service:"):
        text = recipes(connection, text)[0].id
    return "/v1/tasks/" + quote(text, safe="")


def repeated_document(
    connection: Connection, address: str, command: Sequence[str], options: Mapping[str, Option]
) -> Json:
    """The document that `causeway run --from` would submit."""
    if refused := [name for name in _NOT_SETTINGS if name in options]:
        raise TypeError(f"rerun takes only a task's settings, not {', '.join(refused)}")

    flags = [flag for name, value in options.items() for flag in _flags(name, value)]
    return dict(json.loads(_program.run(connection, "run", f"--from={address}", "--print", *flags, "--", *command)))


def _flags(name: str, value: Option) -> Iterator[str]:
    flag = "--" + name.removesuffix("_").replace("_", "-")
    match value:
        case None | False:
            pass
        case True:
            yield flag
        case Mapping():
            yield from (f"{flag}={key}={item}" for key, item in value.items())
        case str() | int() | float():
            yield f"{flag}={value}"
        case Sequence():
            yield from (f"{flag}={item}" for item in value)
        case _:
            yield f"{flag}={os.fspath(value)}"
