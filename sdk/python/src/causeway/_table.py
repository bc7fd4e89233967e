"""The table of runs, and what tasks have cost."""

import logging
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Self

from ._addresses import address_text, task_path
from ._http import Connection
from .models import Json, Task

NO_CURRENCY = "XXX"

Amounts = dict[str, Decimal]
"""An amount for each currency, such as `{"USD": Decimal("1.25")}`. Empty if nothing is charged."""


def _cost(totals: list[Json]) -> Amounts:
    charged = (total for total in totals if total["currency"] != NO_CURRENCY)
    return {total["currency"]: Decimal(total["amount_micro"]) / 1_000_000 for total in charged}


@dataclass(frozen=True)
class TaskRow(Task):
    """A task, with the figures by which it is compared. An array has the time and cost of all its elements."""

    chips: float
    chip_model: str | None
    run_time: timedelta
    # None without the permission to see costs.
    cost: Amounts | None
    git_commit: str | None
    parameters: dict[str, str]
    # The numbers of the output metrics.json.
    metrics: dict[str, float]
    # None while results wait for their download.
    results_expire_at: datetime | None
    # Those results: "outputs", "checkpoint" or "left_behind".
    unfetched: list[str]

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(
            **vars(Task.parse(raw)),
            chips=raw["chip_milli"] / 1000,
            chip_model=raw["chip_model"],
            run_time=timedelta(milliseconds=raw["run_ms"]),
            cost=_cost(raw["cost"]["totals"]) if raw["cost"] else None,
            git_commit=raw["git_commit"],
            parameters=raw["parameters"],
            metrics=raw["metrics"],
            results_expire_at=datetime.fromisoformat(raw["results_expire_at"]) if raw["results_expire_at"] else None,
            unfetched=raw.get("unfetched", []),
        )


@dataclass(frozen=True)
class Spending:
    """What a task, array, service, workspace, volume, machine or reservation has cost, or a user or project."""

    kind: str
    name: str | None
    project: str
    user: str | None
    cost: Amounts
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["kind"], raw["name"], raw["project"], raw["user"], _cost([raw["cost"]]), raw)


class TableCalls:
    """The calls that compare tasks and sum their costs."""

    _connection: Connection

    def tasks(
        self,
        *,
        name: str | None = None,
        state: str | None = None,
        array: Task | str | None = None,
        service: str | None = None,
        sort: str | None = None,
    ) -> Iterator[TaskRow]:
        """Yields the project's tasks, newest first, or the elements of `array`, or the replicas of `service`.

        `sort` is `time`, `cost`, `chips`, or the name of a metric or parameter. After `-`, the highest comes first.
        """
        params = {"name": name, "state": state, "array": array and address_text(array), "order_by": sort}
        params["service"] = service and service.removeprefix("service:")
        for page in self._pages("/v1/tasks:table", {**params, "sums": "false"}):
            if page["truncated"] and not page.get("next_page_token"):
                logging.getLogger("causeway").warning("only the newest of %d tasks were sorted", page["total"])
            yield from map(TaskRow.parse, page["items"])

    def row(self, task: Task | str) -> TaskRow:
        """Returns a task's status with its time, cost, commit, parameters and metrics."""
        return TaskRow.parse(self._connection.call("GET", task_path(self._connection, task) + "/row"))

    def cost(self, task: Task | str) -> Amounts:
        """Returns what a task, or all elements of an array, have cost so far."""
        return _cost(self._connection.call("GET", task_path(self._connection, task) + "/cost")["totals"])

    def spending(
        self, month: str | None = None, *, user: str | None = None, group_by: str | None = None
    ) -> Iterator[Spending]:
        """Yields what money was spent on in this month, in one like "2026-01", or in "all", the most expensive first.

        There is one item for each object and user, unless `group_by` is "object", "user" or "project".
        """
        for page in self._pages("/v1/costs", {"month": month, "user": user, "group_by": group_by}):
            yield from map(Spending.parse, page["items"])

    def _pages(self, path: str, params: Json) -> Iterator[Json]:
        params = {name: value for name, value in params.items() if value is not None}
        while True:
            yield (page := self._connection.call("GET", path, params=params))
            if not (token := page.get("next_page_token")):
                return
            params["page_token"] = token
