"""The decisions that a restore is known to lose. The trial fails if one of them comes back, or is not documented."""

import re
from enum import Enum
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TABLES = "node/base/storage/src/tables.rs"
MANUAL = "docs/operate/backup.md"


class Loss(Enum):
    """The table that is not in escrow, and the words for it in one of the manual's tables of losses."""

    UPLOADS = ("ARTIFACT_OWNERS", "Uploaded inputs")
    PARTNER_DOCUMENTS = ("PARTNER_DOCUMENTS", "partners' documents")


def check_declarations() -> list[str]:
    tables = (REPOSITORY / TABLES).read_text()
    rows = [line for line in (REPOSITORY / MANUAL).read_text().splitlines() if line.startswith("|")]

    problems = []
    for loss in Loss:
        table, words = loss.value
        if not re.search(rf"^ +{table} = .*, Omitted\(", tables, re.MULTILINE):
            problems.append(f"{TABLES} does not omit {table} from the escrow; remove {loss} from losses.py")
        if not any(words in row for row in rows):
            problems.append(f"no table in {MANUAL} names {words!r}, which {loss} relies on")
    return problems
