"""More time for a task that waits or runs."""

from dataclasses import dataclass, field
from typing import Self

from ._spending import Quote
from .models import Json


@dataclass(frozen=True)
class Extension:
    """A task's time limit and quote after an extension.

    `effect` is `same_run`, `next_run` or `further_run`. The last means that the run cannot be lengthened, for `cause`,
    and that the task continues from its checkpoint.
    """

    max_runtime_s: int
    effect: str
    cause: str | None
    quote: Quote
    raw: Json = field(repr=False)

    @classmethod
    def parse(cls, raw: Json) -> Self:
        return cls(raw["max_runtime_s"], raw["effect"], raw.get("cause"), Quote.parse(raw["quote"]), raw)
