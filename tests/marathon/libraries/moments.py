"""Reports a program's progress, and holds it at the moments at which the trial kills it.

A Snakefile's shell commands run this as `moments.py KIND STEP`.
"""

import json
import os
import sys
import time
from pathlib import Path

STEPS = int(os.environ["STEPS"])
SAVE_EVERY = int(os.environ["SAVE_EVERY"])
RANK = int(os.environ.get("CAUSEWAY_RANK", "0"))
# Each is `step-N`, before that step, or `save-N`, in the middle of its save.
PLANNED = os.environ["MOMENTS"].split()


def reach(kind: str, step: int) -> None:
    """At a planned moment, waits to be killed. If an earlier run was killed here, the trial lets this one pass."""
    if RANK != 0:
        return

    name = f"{kind}-{step}"
    os.write(1, f"\nreached {name} in {os.environ['CAUSEWAY_FENCE']}\n".encode())
    while name in PLANNED and not Path(os.environ["TMPDIR"], f"pass-{name}").exists():
        time.sleep(0.2)


def write_result(result: object) -> None:
    Path("result").mkdir(exist_ok=True)
    Path(f"result/rank-{RANK}.json").write_text(json.dumps(result))


if __name__ == "__main__":
    reach(sys.argv[1], int(sys.argv[2]))
