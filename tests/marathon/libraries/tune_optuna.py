"""Runs an Optuna study in an SQLite file. The sampler has no seed, so a repeated trial gets another value."""

from pathlib import Path
from typing import Any

import optuna
import sqlalchemy

from moments import STEPS, reach, write_result


def main() -> None:
    Path("checkpoints").mkdir(exist_ok=True)
    storage = optuna.storages.RDBStorage("sqlite:///checkpoints/study.db")
    study = optuna.create_study(storage=storage, study_name="trial", load_if_exists=True)

    def completed() -> Any:
        return study.get_trials(states=(optuna.trial.TrialState.COMPLETE,))

    step = len(completed())

    def objective(trial: Any) -> float:
        nonlocal step
        step += 1
        reach("step", step)
        return float(trial.suggest_float("x", -10, 10) ** 2)

    def hold_save(_connection: Any, _cursor: Any, statement: str, *_: Any) -> None:
        """The transaction that completes a trial is still open."""
        if statement.startswith("UPDATE trials") and "datetime_complete" in statement:
            reach("save", step)

    sqlalchemy.event.listen(storage.engine, "after_cursor_execute", hold_save)
    study.optimize(objective, n_trials=STEPS - step)
    write_result([[trial.number, trial.value] for trial in completed()])


if __name__ == "__main__":
    main()
