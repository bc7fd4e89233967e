"""Where a project's data may go: its policy, and the restrictions of datasets, volumes and results."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Self
from urllib.parse import quote

from ._http import Connection
from .models import Dataset, Json, Task, Volume

COLLECTIONS = {"data": "datasets", "volume": "volumes", "task": "tasks"}


@dataclass(frozen=True)
class Restrictions:
    """The areas that data must stay in, or none for anywhere, and what a region must be cleared for."""

    residency: list[str]
    classifications: list[str]

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["residency"], raw["classifications"])


@dataclass(frozen=True)
class Policy:
    """A project's policy. `None` allows all regions. `outside` names the older objects that do not meet it."""

    providers: list[str] | None
    custodians: list[str] | None
    areas: list[str]
    outside: list[str]
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        rules = raw["policy"]
        return cls(rules["providers"], rules["custodians"], rules["areas"], raw["outside"], raw)


class PlaceCalls:
    """Data is given as a `Dataset`, `Volume` or `Task`, or as `data:NAME[@VERSION]`, `volume:NAME` or `task:TASK`."""

    _connection: Connection

    def policy(self, project: str) -> Policy | None:
        """Returns a project's policy, if it has one."""
        view = self._connection.call("GET", _policy_path(project))
        return Policy.parse(view) if view["policy"] else None

    def set_policy(
        self,
        project: str,
        *,
        providers: str | Sequence[str] | None = None,
        custodians: str | Sequence[str] | None = (),
        areas: str | Sequence[str] = (),
        cascade: bool = False,
    ) -> Policy:
        """Replaces a project's policy. `None` allows all regions. By default no other region is a custodian.

        `cascade` cancels the open tasks that could reach an excluded region.
        """
        rules = {"providers": _names(providers), "custodians": _names(custodians), "areas": _names(areas)}
        params = {"cascade": True} if cascade else {}
        return Policy.parse(self._connection.call("PUT", _policy_path(project), params=params, json=rules))

    def remove_policy(self, project: str) -> None:
        """Lets a project use all regions."""
        self._connection.call("DELETE", _policy_path(project))

    def restrictions(self, data: Dataset | Volume | Task | str) -> Restrictions:
        """Returns what binds a dataset, a volume or a task's results, and all that is made from them."""
        return Restrictions.parse(self._connection.call("GET", _data_path(data) + "/restrictions"))

    def declassify(
        self,
        data: Dataset | Volume | Task | str,
        reason: str,
        *,
        residency: str | Sequence[str] = (),
        classification: str | Sequence[str] = (),
    ) -> Restrictions:
        """Lifts all restrictions but the given ones. It needs the role `declassifier` or `admin`, and is audited."""
        request = {"reason": reason, "residency": _names(residency), "classifications": _names(classification)}
        return Restrictions.parse(self._connection.call("POST", _data_path(data) + "/declassify", json=request))


def _names(given: str | Sequence[str] | None) -> list[str] | None:
    if given is None:
        return None
    return [given] if isinstance(given, str) else list(given)


def _policy_path(project: str) -> str:
    return f"/v1/projects/{quote(project, safe='')}/policy"


def _data_path(data: Dataset | Volume | Task | str) -> str:
    if isinstance(data, Dataset):
        data = f"data:{data.name}@{data.version}"
    elif isinstance(data, Volume):
        data = f"volume:{data.name}"
    elif isinstance(data, Task):
        data = f"task:{data.id}"

    kind, _, name = data.partition(":") if ":" in data else ("data", ":", data)
    if kind not in COLLECTIONS or not name:
        raise ValueError(f"expected data:NAME, volume:NAME or task:TASK, not {data!r}")
    return f"/v1/{COLLECTIONS[kind]}/{quote(name, safe='')}"
