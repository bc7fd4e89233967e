"""The seeded list of disruptions, and the recovery that each must be followed by."""

import random
import time
from contextlib import nullcontext
from typing import NamedTuple

from regions import Federation, Region
from shell import Failure
from sites.base import Disruption
from task import Progress, Task

# One outage is shorter than a lease, and the other longer.
OUTAGES_S = (5, 50)


class Planned(NamedTuple):
    kind: str
    rank: int
    # Moves the disruption within the interval between two saves.
    delay_s: float
    outage_s: int


def shuffled_kinds(seed: int, kinds: tuple[str, ...], count: int) -> list[str]:
    """Every kind occurs once before any occurs again."""
    generator = random.Random(seed)
    chosen: list[str] = []
    while len(chosen) < count:
        chosen += generator.sample(kinds, len(kinds))
    return chosen[:count]


def plan(seed: int, kinds: list[str], ranks: int) -> list[Planned]:
    generator = random.Random(seed)
    return [
        Planned(kind, generator.randrange(ranks), generator.uniform(0, 12), generator.choice(OUTAGES_S))
        for kind in kinds
    ]


class Disruptor:
    def __init__(self, federation: Federation, task: Task) -> None:
        self.federation = federation
        self.task = task
        self.site = task.site
        self.progress = task.wait_for_step(0)

    def apply(self, planned: Planned) -> float:
        """Returns the seconds from the disruption to the next training step."""
        self.task.wait_for_checkpoint(self.progress)
        time.sleep(planned.delay_s)
        host = self.host_of(planned.rank)
        origin = self.federation.origin

        match planned.kind:
            case "die" | "reboot" | "drain" | "replace":
                return self.interrupt(getattr(self.site, planned.kind)(host))
            case "preempt":
                return self.interrupt(self.site.preempt())
            case "hang":
                self.task.enter(planned.rank, "touch hang")
                return self.interrupt(nullcontext())
            case "time_limit":
                return self.reach_time_limit(planned.rank)
            case "kill_origin":
                return self.kill(planned.outage_s, origin)
            case "kill_provider":
                return self.kill(planned.outage_s, self.federation.provider)
            case "registry":
                if outage := self.site.registry_down():
                    return self.interrupt(outage)
                # Without an image, the federation's registry is the only one. It loses its quorum.
                return self.kill(planned.outage_s, origin, self.federation.custodian)
        raise ValueError(planned.kind)

    def lose_origin(self) -> float:
        """The next run needs the custodians' key and copies. From here on, commands use the task's ticket."""
        self.task.wait_for_checkpoint(self.progress)
        host = self.host_of(0)
        self.federation.origin.kill()
        return self.interrupt(self.site.die(host))

    def host_of(self, rank: int) -> str:
        return self.site.host_of(rank) or self.task.enter(rank, "uname -n")

    def advance(self, progress: Progress) -> None:
        """Each run is disrupted only after it has saved, so the next must resume from a later step."""
        if progress.fence != self.progress.fence and progress.first_step <= self.progress.first_step:
            raise Failure(f"run {progress.fence} lost a checkpoint: it resumed from step {progress.first_step}")
        self.progress = progress

    def interrupt(self, disruption: Disruption, due_in_s: float = 0) -> float:
        began_at = time.time()
        with disruption:
            self.advance(self.task.wait_for_step(began_at, not_in=self.progress.fence, due_in_s=due_in_s))
        return self.progress.first_at - began_at

    def kill(self, outage_s: int, *regions: Region) -> float:
        began_at = time.time()
        for region in regions:
            region.kill()
        time.sleep(outage_s)
        for region in regions:
            region.start()

        self.advance(self.task.wait_for_step(time.time()))
        return self.progress.at - began_at

    def reach_time_limit(self, rank: int) -> float:
        """A limit applies to new runs, so a drain begins one. The result includes the run's time up to the limit."""
        with self.site.time_limit():
            self.interrupt(self.site.drain(self.host_of(rank)))
        return self.interrupt(nullcontext(), due_in_s=60 * self.site.time_limit_minutes())
