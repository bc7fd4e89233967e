"""Compares each run's receipt with the work that the final weights hold, by the program's own journal."""

from typing import Any

from regions import Federation, Region
from shell import Failure, wait_for
from task import Task

HOUR_MS = 3_600_000


def confirmed_receipts(region: Region, task: str) -> dict[str, Any]:
    """The task's receipts by fence, once both regions have signed them all."""

    def poll() -> dict[str, Any] | None:
        receipts = region.json("receipt", "list", "--task", task, "--all")["items"]
        if any(receipt["state"] != "confirmed" for receipt in receipts):
            return None
        return {receipt["id"][len(task) + 1 :]: receipt for receipt in receipts}

    return wait_for(f"the receipts at {region.name} to be confirmed", poll)


def check(federation: Federation, task: Task, journal: dict[str, Any], slack_s: float) -> None:
    """A run may differ by `slack_s`, because the journal lacks the time to start the shell and to write a save."""
    bought = confirmed_receipts(federation.origin, task.id)
    sold = confirmed_receipts(federation.provider, task.id)
    exits_s = task.exit_seconds()
    problems = [f"run {fence} has no receipt" for fence in (journal.keys() | sold.keys()) - bought.keys()]

    print(f"{'run':12} {'steps':>6} {'kept':>9} {'exiting':>9} {'billed':>9} {'CNY':>9}")
    for fence, receipt in bought.items():
        kept = journal.get(fence, {"steps": 0, "seconds": 0})
        billed_s = receipt["billed_ms"] / 1000
        exit_s = exits_s.get(fence, 0)
        amount = receipt["amount_micro"]
        times = " ".join(f"{seconds:7.1f} s" for seconds in (kept["seconds"], exit_s, billed_s))
        print(f"{fence:12} {kept['steps']:6} {times} {amount / 1e6:9.4f}")

        # A provider does not charge the time in which it could not know that the run worked.
        unknown_s = sum(free["duration_ms"] for free in receipt["free"] if free["reason"] == "unmetered") / 1000
        most_s = kept["seconds"] + exit_s + slack_s if fence in journal else 0
        if not kept["seconds"] - unknown_s - slack_s <= billed_s <= most_s:
            problems.append(f"run {fence} kept {kept['seconds']:.1f} s of work, but is billed {billed_s:.1f} s")

        price = receipt["price_hour_micro"]
        if price == 0 or abs(amount - price * receipt["billed_ms"] / HOUR_MS) > 1:
            problems.append(f"the amount of run {fence} is not its time at the pool's price")
        if amount != sold.get(fence, {"amount_micro": 0})["amount_micro"]:
            problems.append(f"the regions have different amounts for run {fence}")

    if problems:
        raise Failure("; ".join(problems))
