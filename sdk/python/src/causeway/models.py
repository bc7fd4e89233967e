"""Typed views of the API's responses. `raw` has the whole response, as /v1/openapi.json describes it."""

from base64 import b64decode
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, Self

Json = dict[str, Any]
Stream = Literal["stdout", "stderr"]


@dataclass(frozen=True)
class Reason:
    """Why a task waits, was declined or failed."""

    code: str
    sentence: str
    detail: str
    next_step: str

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["code"], raw["sentence"], raw.get("detail", ""), raw["next_step"])

    def __str__(self) -> str:
        return f"{self.sentence} ({self.detail})" if self.detail else self.sentence


def _reason(raw: Json) -> Reason | None:
    return Reason.parse(raw["reason"]) if raw.get("reason") else None


@dataclass(frozen=True)
class Task:
    """The status of a task or an array at one moment."""

    id: str
    name: str
    state: str
    reason: Reason | None
    region: str | None
    exit_code: int | None
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        region = (raw.get("place") or {}).get("region")
        return cls(raw["id"], raw["name"], raw["state"], _reason(raw), region, raw.get("exit_code"), raw)

    @property
    def ended(self) -> bool:
        return self.state in ("succeeded", "failed", "cancelled")

    @property
    def warnings(self) -> list[str]:
        """What the node noticed about the document. Only in the response to a submission."""
        return list(self.raw.get("warnings", []))

    @property
    def environment_build(self) -> str | None:
        """The task that builds its environment, if it has to wait for that. Only in the response to a submission."""
        return self.raw.get("environment_build")


@dataclass(frozen=True)
class Offer:
    """A region's offer. Amounts are in millionths of the currency."""

    region: str
    pool: str
    price_hour_micro: int
    cost_max_micro: int
    currency: str
    chosen: bool

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(
            raw["region"], raw["pool"], raw["price_hour_micro"], raw["cost_max_micro"], raw["currency"], raw["chosen"]
        )


@dataclass(frozen=True)
class Refusal:
    """A region that would not run a task."""

    region: str
    reason: Reason


@dataclass(frozen=True)
class Purchase:
    """What each rank of a task gets, for how long, and the task's price in millionths of the currency."""

    cpu_milli: int
    memory_bytes: int
    storage_bytes: int
    chip_milli: int
    max_runtime_s: int
    price_hour_micro: int | None
    cost_max_micro: int | None
    currency: str | None
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        price = raw.get("price") or {}
        amounts = raw["cpu_milli"], raw["memory_bytes"], raw["storage_bytes"], raw["chip_milli"], raw["max_runtime_s"]
        return cls(*amounts, price.get("hour_micro"), price.get("max_micro"), price.get("currency"), raw)


@dataclass(frozen=True)
class UsagePoint:
    """What all ranks used in a period: sizes at their highest, the rest as means. None is not measured."""

    at: str
    cpu_milli: int | None
    memory_bytes: int | None
    disk_bytes: int | None
    chip_load_permille: int | None
    chip_memory_bytes: int | None
    chip_power_mw: int | None

    @classmethod
    def parse(cls, raw: Json) -> Self:
        chips = raw["chip_load_permille"], raw["chip_memory_bytes"], raw["chip_power_mw"]
        return cls(raw["at"], raw["cpu_milli"], raw["memory_bytes"], raw["disk_bytes"], *chips)


@dataclass(frozen=True)
class Usage:
    """A task's measured usage. `raw` also has each rank and chip."""

    now: UsagePoint | None
    summary: UsagePoint | None
    history: list[UsagePoint]
    chip_energy_mwh: int | None
    chips_idle: bool
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        now, summary = (UsagePoint.parse(raw[name]) if raw[name] else None for name in ("now", "summary"))
        history = [UsagePoint.parse(point) for point in raw["history"]]
        return cls(now, summary, history, raw["chip_energy_mwh"], raw["chips_idle"], raw)


@dataclass(frozen=True)
class Plan:
    """Where a task would run. The chosen offer is held for a minute."""

    id: str
    feasible: bool
    reason: Reason | None
    offers: list[Offer]
    refusals: list[Refusal]
    raw: Json = field(repr=False)
    _file_index: str = field(default="", repr=False, compare=False, kw_only=True)

    @property
    def purchase(self) -> Purchase:
        """What a task made from the plan buys."""
        return Purchase.parse(self.raw["purchase"])

    @classmethod
    def parse(cls, raw: Json) -> Self:
        offers = [Offer.parse(offer) for offer in raw["offers"]]
        refusals = [Refusal(refusal["region"], Reason.parse(refusal["reason"])) for refusal in raw["refusals"]]
        return cls(raw["id"], raw["feasible"], _reason(raw), offers, refusals, raw)


@dataclass(frozen=True)
class Artifact:
    """An output. If `unpack_into` is set, it is the tar archive of a folder or a pattern."""

    path: str
    digest: str
    size_bytes: int
    executable: bool
    unpack_into: str | None

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["path"], raw["digest"], raw["size_bytes"], raw.get("executable", False), raw.get("unpack_into"))


@dataclass(frozen=True)
class Dataset:
    """One version of a dataset. A task reads it as `dataset.source`."""

    name: str
    version: int
    size_bytes: int | None
    residency: list[str]
    classifications: list[str]
    stored_in: list[str]
    cached_in: list[str]
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        lists = raw["residency"], raw["classifications"], raw["stored_in"], raw["cached_in"]
        return cls(raw["name"], raw["version"], raw.get("size_bytes"), *lists, raw)

    @property
    def reference(self) -> str:
        return f"{self.name}@{self.version}"

    @property
    def source(self) -> str:
        return f"data:{self.reference}"

    @property
    def one_copy(self) -> str | None:
        """Why it lacks a second copy, if it should have one."""
        detail: str | None = self.raw.get("one_copy", {}).get("detail")
        return detail


@dataclass(frozen=True)
class BookingOffer:
    """Servers for a period. Prices are for all of them, in millionths of the currency."""

    region: str
    pool: str
    server_class: str
    servers: int
    start: datetime
    end: datetime
    price_hour_micro: int
    total_micro: int
    currency: str
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        start, end = datetime.fromisoformat(raw["from"]), datetime.fromisoformat(raw["until"])
        hourly, total, currency = raw["price_hour_micro"], raw["total_micro"], raw["currency"]
        return cls(raw["region"], raw["pool"], raw["class"], raw["servers"], start, end, hourly, total, currency, raw)


@dataclass(frozen=True)
class Booking:
    """Bought or sold servers. The state is requested, confirmed, active, ended, cancelled or refused."""

    id: str
    name: str | None
    state: str
    problem: str | None
    terms: BookingOffer
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        terms = BookingOffer.parse(raw["terms"])
        return cls(raw["id"], raw.get("name"), raw["state"], raw.get("problem"), terms, raw)


@dataclass(frozen=True)
class Checkpoint:
    """A saved copy of a task's checkpoint folder."""

    sequence: int
    digest: str
    size_bytes: int
    region: str
    saved_at: datetime

    @classmethod
    def parse(cls, raw: Json) -> Self:
        saved_at = datetime.fromisoformat(raw["saved_at"])
        return cls(raw["sequence"], raw["digest"], raw["size_bytes"], raw["region"], saved_at)


@dataclass(frozen=True)
class LeftFile:
    """A new or changed file that no output covers. One from `/tmp` is below `.causeway-tmp`."""

    path: str
    size_bytes: int
    kept: bool


@dataclass(frozen=True)
class KilledProcesses:
    """The processes that were still running when a command ended, with up to 10 of their command lines."""

    count: int
    commands: list[str]


@dataclass(frozen=True)
class RunReport:
    """The limits that an ended run hit, its outputs' problems, and the files and processes that it left behind.

    `left_behind` has the 20 largest files.
    """

    run: int
    region: str
    warnings: list[str]
    kept: list[Artifact]
    kept_until: datetime | None
    raw: Json = field(repr=False)
    left_behind: list[LeftFile] = field(default_factory=list)
    killed: KilledProcesses | None = None

    @classmethod
    def parse(cls, raw: Json) -> Self:
        warnings = [limit["message"] for limit in raw.get("limits", [])]
        warnings += [f"output {output['path']}: {output['detail']}" for output in raw.get("outputs", [])]

        killed = KilledProcesses(raw["killed"]["count"], raw["killed"]["commands"]) if raw.get("killed") else None
        if killed:
            what = "a background process was" if killed.count == 1 else f"{killed.count} background processes were"
            warnings.append(f"{what} killed when the command ended: {'; '.join(killed.commands)}")

        left = raw.get("left_behind") or {}
        largest = [LeftFile(file["path"], file["size_bytes"], file["kept"]) for file in left.get("largest", [])]
        saved = left.get("checkpoint_files", 0)
        if (files := left.get("files", 0) - saved) > 0:
            problem = f": {left['problem']}" if left.get("problem") else ""
            count = min(files, left["kept_files"])
            names = ", ".join(file.path for file in largest)
            warnings.append(
                f"{files} new files are not outputs ({names}); {count} of them are kept{problem}; "
                "`Client.left_behind` downloads them"
            )

        kept = [Artifact.parse(item) for item in raw.get("kept", [])]
        until = datetime.fromisoformat(raw["kept_until"]) if raw.get("kept_until") else None
        return cls(raw["run"], raw["region"], warnings, kept, until, raw, largest, killed)


@dataclass(frozen=True)
class LogEntry:
    """Bytes that a task wrote. An entry may begin or end within a line or a character."""

    stream: Stream
    at: datetime | None
    data: bytes

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(
            raw["stream"], datetime.fromisoformat(raw["at"]) if raw.get("at") else None, b64decode(raw["base64"])
        )


@dataclass(frozen=True)
class Replica:
    """A replica of a service. `task` is the id of its task, which has its logs."""

    number: int
    version: int
    state: str
    region: str | None
    task: str | None

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["number"], raw["version"], raw["state"], raw.get("region"), raw.get("task"))


@dataclass(frozen=True)
class Service:
    """The status of a service at one moment."""

    name: str
    state: str
    detail: str | None
    version: int
    model: str | None
    replicas: list[Replica]
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        model, replicas = raw["spec"].get("model"), [Replica.parse(one) for one in raw["replicas"]]
        return cls(raw["name"], raw["state"], raw.get("detail"), raw["version"], model, replicas, raw)


@dataclass(frozen=True)
class ServiceKey:
    """A key of a service. `limits` has those that apply, such as `tokens_per_day`."""

    name: str
    limits: dict[str, int]
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["name"], {name: limit for name, limit in raw["limits"].items() if limit}, raw)


@dataclass(frozen=True)
class ServiceUsage:
    """What a key, or `user:NAME`, used of a service on one UTC day."""

    day: str
    caller: str
    requests: int
    prompt_tokens: int
    completion_tokens: int
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        counts = (raw["counts"][name] for name in ("requests", "prompt_tokens", "completion_tokens"))
        requests, prompt, completion = counts
        return cls(raw["day"], raw["caller"], requests, prompt, completion, raw)


@dataclass(frozen=True)
class Workspace:
    """A workspace. `task` is the id of its current or last task, and `detail` why it waits or has stopped."""

    name: str
    state: str
    region: str
    spec: Json
    task: str | None
    detail: str | None
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["name"], raw["state"], raw["region"], raw["spec"], raw.get("task"), raw.get("detail"), raw)

    @property
    def document(self) -> Json:
        """Its task document, without its name, command and home."""
        return dict(self.raw.get("document") or {})

    @property
    def time_left_s(self) -> int | None:
        """While it runs: the time until its time limit."""
        return self.raw.get("time_left_s")

    @property
    def restarts_for_s(self) -> int | None:
        """If its run could not be extended: the time for which it starts again at its limit."""
        return self.raw.get("restarts_for_s")


@dataclass(frozen=True)
class Volume:
    """A lasting volume. `price_hour_micro` is in millionths of `currency`, for its whole size."""

    name: str
    region: str
    state: str
    size_bytes: int
    used_bytes: int | None
    price_hour_micro: int
    currency: str
    problem: str | None
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        place, price = (raw["name"], raw["region"], raw["state"]), (raw["price_hour_micro"], raw["currency"])
        return cls(*place, raw["size_bytes"], raw.get("used_bytes"), *price, raw.get("problem"), raw)

    @property
    def copies(self) -> str:
        """The safest place of a snapshot: `other_region`, `other_machine` or `one_copy`; `empty` if it is unused."""
        return str(self.raw.get("protection", {}).get("copies", "one_copy"))
