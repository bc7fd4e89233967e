"""Checks that a restore starts nothing again and charges nothing twice, by the markers and the partner's records."""

from collections import Counter
from dataclasses import dataclass
from typing import Any

from shell import Failure, wait_for
from world import HOME, PARTNER, World

AGREEMENT_TIMEOUT_S = 40

# Each total of home, and the partner's name for the same money.
MIRRORED = {"bought_micro": "sold_micro", "sold_micro": "bought_micro"}


@dataclass(frozen=True)
class Spending:
    """What has run and been charged, as those have it who keep their disks."""

    markers: Counter[str]
    receipts: dict[str, Any]
    # The runs, machines, volumes and bookings that home has had at the partner, and all machines of the cloud.
    purchases: set[str]

    @staticmethod
    def read(world: World) -> "Spending":
        partner = world.peers[0].api
        purchases = {
            *(f"{run['kind']} {run['task']}, fence {run['fence']}" for run in partner.items("/guest-runs")),
            *(f"volume {volume['name']}" for volume in partner.items("/hosted-volumes", origin=HOME)),
            *(f"booking {booking['id']}" for booking in partner.items("/bookings", buyer=HOME)),
            *(f"machine {tag}, number {number} of the cloud" for number, tag in enumerate(world.cloud.created)),
        }
        receipts = {receipt["id"]: receipt for receipt in partner.items("/receipts")}
        return Spending(world.markers.counts(), receipts, purchases)

    def settled(self) -> dict[str, Any]:
        return {id: receipt for id, receipt in self.receipts.items() if receipt["state"] == "confirmed"}


def check_nothing_started(before: Spending, after: Spending) -> list[str]:
    """Before the loss, all work has either ended or runs on, so a restored region has nothing to start."""
    started = after.markers - before.markers
    return [
        *(f"{marker} started after the restore, {after.markers[marker]} times in all" for marker in sorted(started)),
        *(f"home bought {purchase} after the restore" for purchase in sorted(after.purchases - before.purchases)),
    ]


def check_charges(world: World, before: Spending) -> list[str]:
    """Waits for the two regions to agree, because receipts may be in flight."""
    problems: list[str] = []

    def agree() -> bool:
        problems[:] = [*compare_receipts(world, before), *compare_totals(world)]
        return not problems

    try:
        wait_for("the regions to agree", agree, AGREEMENT_TIMEOUT_S)
    except Failure as error:
        return problems or [str(error)]
    return []


def compare_receipts(world: World, before: Spending) -> list[str]:
    settled = before.settled()
    problems = []
    for member in world.members[:2]:
        receipts = {receipt["id"]: receipt for receipt in member.api.items("/receipts")}
        for id, receipt in settled.items():
            amount = receipts.get(id, {}).get("agreed_micro")
            if amount != receipt["agreed_micro"]:
                problems.append(f"receipt {id} was settled at {receipt['agreed_micro']}; {member.name} has {amount}")
    return problems


def compare_totals(world: World) -> list[str]:
    """A receipt that a restored ledger posts twice shows only in the totals."""
    (own,) = world.home.api.items("/partner-balances", partner=PARTNER, currency="CNY") or [{}]
    (theirs,) = world.peers[0].api.items("/partner-balances", partner=HOME, currency="CNY") or [{}]
    return [
        f"home has {total} {own.get(total)}, and the partner {mirror} {theirs.get(mirror)}"
        for total, mirror in MIRRORED.items()
        if own.get(total) != theirs.get(mirror)
    ]
