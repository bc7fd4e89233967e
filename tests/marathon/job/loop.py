"""The training loop of both programs: steps, sharded checkpoints, and a journal of the work that they hold.

Among the outputs, each rank appends every step to its history, and rank 0 writes a best model once, before the first save.

With STEPS set, it takes that many steps at full speed. Otherwise it goes on until a rank finds the file `finish`.
The file `hang` makes its rank hang.
"""

import json
import os
import shutil
import signal
import sys
import threading
import time
from pathlib import Path
from typing import Any, Protocol

RANK = int(os.environ["CAUSEWAY_RANK"])
RANKS = int(os.environ["CAUSEWAY_RANKS"])
FENCE = os.environ["CAUSEWAY_FENCE"]

CHECKPOINTS = Path("checkpoints")
RESULT = Path("result")
STEP_S = 0.5
BEST_STEP = 3
# A run saves early, and then leaves even a busy machine the time to pack each save.
FIRST_SAVE = 6
STEPS_PER_SAVE = 24
# A step that takes longer was frozen.
PAUSE_S = 10


class Model(Protocol):
    def all_reduce(self, values: list[int]) -> list[int]: ...
    def step(self, number: int) -> None: ...
    def save(self, folder: Path) -> None: ...
    def load(self, folder: Path) -> None: ...
    def weights(self) -> str: ...


def restore(model: Model) -> tuple[int, dict[str, Any]]:
    """Returns the step and the journal of the newest save that all ranks completed."""
    if not os.environ.get("CAUSEWAY_CHECKPOINT_RESTORED"):
        return 0, {}

    whole = [folder for folder in CHECKPOINTS.glob("step-*") if len(list(folder.glob("journal-*"))) == RANKS]
    if not whole:
        sys.exit(f"the checkpoint has no whole step: {sorted(map(str, CHECKPOINTS.rglob('*')))}")

    folder = max(whole)
    model.load(folder)
    return int(folder.name.removeprefix("step-")), json.loads((folder / "journal-0.json").read_text())


def save(model: Model, step: int, journal: dict[str, Any]) -> None:
    folder = CHECKPOINTS / f"step-{step:08}"
    folder.mkdir(parents=True, exist_ok=True)
    model.save(folder)
    (folder / f"journal-{RANK}.json").write_text(json.dumps(journal))

    model.all_reduce([0])  # a barrier
    for old in set(CHECKPOINTS.glob("step-*")) - {folder}:
        shutil.rmtree(old)


def record(model: Model, step: int) -> None:
    RESULT.mkdir(exist_ok=True)
    with (RESULT / f"history-{RANK}.csv").open("a") as history:
        print(f"{step},{model.weights()}", file=history)
    if RANK == 0 and step == BEST_STEP:
        (RESULT / "best.pt").write_text(model.weights())


def train(model: Model) -> None:
    terminated = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: terminated.set())

    last_step = int(os.environ.get("STEPS", "0"))
    started_at = float(os.environ["STARTED_AT"])
    step, journal = restore(model)
    first_step = step
    first_at = None
    previous_at = time.time()
    paused_s = 0.0

    while True:
        while Path("hang").exists():
            time.sleep(1)

        step += 1
        model.step(step)
        record(model, step)
        must_stop, is_done = model.all_reduce([terminated.is_set(), step == last_step or Path("finish").exists()])

        now = time.time()
        if now - previous_at > PAUSE_S:
            paused_s += now - previous_at
        previous_at = now
        first_at = first_at or now
        journal[FENCE] = {"steps": step - first_step, "seconds": now - started_at - paused_s}
        if is_done or must_stop:
            Path("last-step-at").write_text(str(now))
        if is_done:
            break
        if last_step:
            continue

        if RANK == 0:
            progress = {"fence": FENCE, "step": step, "first_step": first_step, "at": now, "first_at": first_at}
            print(json.dumps(progress))
        if must_stop or (step - first_step) % STEPS_PER_SAVE == FIRST_SAVE:
            save(model, step, journal)
        if must_stop:
            sys.exit(128 + signal.SIGTERM)
        time.sleep(STEP_S)

    result = {"steps": step, "weights": model.weights(), "journal": journal}
    (RESULT / f"rank-{RANK}.json").write_text(json.dumps(result))
