"""What the marathon needs from the provider's servers."""

from abc import ABC, abstractmethod
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from regions import Region

DISRUPTIONS = (
    "die",
    "reboot",
    "drain",
    "replace",
    "preempt",
    "time_limit",
    "hang",
    "kill_origin",
    "kill_provider",
    "registry",
)
PRICE = ("--currency", "CNY", "--core-price", "36", "--chip-price", "0")

# Entering it disrupts the job, which recovers inside the block. Leaving it repairs the site.
Disruption = AbstractContextManager[None]


class Site(ABC):
    # Whether the marathon runs in network, mount and PID namespaces of its own.
    isolated = True
    ranks = 3
    disruptions: tuple[str, ...] = DISRUPTIONS
    # An existing folder that all servers get as their shared file system.
    shared: Path | None = None
    # The longest wait for the job to make progress again.
    recovery_timeout_s = 600

    def __init__(self, provider: Region, folder: Path, planned: list[str], pytorch: Path | None) -> None:
        self.provider = provider
        self.folder = folder
        self.planned = planned
        self.pytorch = pytorch

    @classmethod  # noqa: B027
    def prepare(cls) -> None:
        """Downloads what the site needs, before the marathon leaves the machine's network."""

    @abstractmethod
    def start(self) -> None:
        """Starts the servers, and adds them to the provider at `PRICE`."""

    @abstractmethod
    def stop(self) -> None:
        """Also called if `start` failed or was not reached."""

    def task_fields(self) -> dict[str, Any]:
        """Fields that replace those of the task document."""
        return {}

    def host_of(self, rank: int) -> str | None:
        """The server of a rank, if that is not the host name which the rank sees."""
        return None

    @abstractmethod
    def die(self, host: str) -> Disruption:
        """The server loses power."""

    @abstractmethod
    def reboot(self, host: str) -> Disruption:
        """The server shuts down in order, and is back soon."""

    @abstractmethod
    def drain(self, host: str) -> Disruption:
        """The operator takes the server out of service at once."""

    @abstractmethod
    def replace(self, host: str) -> Disruption:
        """The server's processes crash, and the operator puts another server in its place."""

    @abstractmethod
    def preempt(self) -> Disruption:
        """A short, more important job takes all servers."""

    def time_limit_minutes(self) -> int:
        """The limit that `time_limit` sets. PyTorch must start and save before Slurm's early warning."""
        return 4 if self.pytorch else 3

    def time_limit(self) -> Disruption:
        """Runs that start inside the block reach a time limit of the site."""
        raise NotImplementedError("leave time_limit out of the site's disruptions")

    def registry_down(self) -> Disruption | None:
        """The job must start again while its image registry is down. `None` if it has no image."""
        return None
