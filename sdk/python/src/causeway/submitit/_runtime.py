"""Runs a pickled call on the server. It is uploaded with submitit, and must import nothing else of the SDK.

To requeue a job, its first task pickles the next call into the checkpoint and exits with `REQUEUE_EXIT_CODE`. The node
decides whether there is another run, because it knows why this one was stopped.
"""

import os
import signal
import subprocess
import sys
from pathlib import Path
from types import FrameType

import submitit
from submitit.core import submission, utils

# Relative to the run's folder.
FOLDER = ".submitit-run"
CALLS = f"{FOLDER}/calls"
STATE = f"{FOLDER}/state"
RESULTS = f"{FOLDER}/results"

REQUEUE_EXIT_CODE = 75


class _Paths(utils.JobPaths):
    @property
    def submitted_pickle(self) -> Path:
        saved = self.saved_pickle
        index = os.environ.get("CAUSEWAY_ARRAY_INDEX", "0")
        return saved if saved.exists() else self.folder.parents[1] / CALLS / f"{index}.pkl"

    @property
    def saved_pickle(self) -> Path:
        return self.folder.parents[1] / STATE / "call.pkl"


class CausewayJobEnvironment(submitit.JobEnvironment):
    """What `submitit.JobEnvironment()` returns in a run."""

    _env = {  # noqa: RUF012
        "job_id": "CAUSEWAY_TASK",
        "array_job_id": "CAUSEWAY_ARRAY_ID",
        "array_task_id": "CAUSEWAY_ARRAY_INDEX",
        "num_nodes": "CAUSEWAY_RANKS",
        "node": "CAUSEWAY_RANK",
        "num_tasks": "SUBMITIT_CAUSEWAY_TASKS",
        "global_rank": "SUBMITIT_CAUSEWAY_GLOBAL_RANK",
        "local_rank": "SUBMITIT_CAUSEWAY_LOCAL_RANK",
    }

    @property
    def paths(self) -> _Paths:
        return _Paths(os.environ["SUBMITIT_FOLDER"], self.job_id, self.global_rank)

    @property
    def hostnames(self) -> list[str]:
        addresses = os.environ.get("CAUSEWAY_RANK_ADDRESSES")
        return addresses.split(",") if addresses else [self.hostname]

    def _handle_signals(self, paths: utils.JobPaths, submission: utils.DelayedSubmission) -> None:
        if not is_checkpointable(submission):
            return

        task_pid = os.getpid()
        signals = (signal.SIGTERM, self._usr_sig())

        def handle(number: int, _: FrameType | None) -> None:
            # A forked worker inherits this handler, and its parent stops it with SIGTERM.
            if os.getpid() != task_pid:
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)

            # As on Slurm, the other tasks continue, because the first may need them to save.
            if self.global_rank == 0 and not submission.done():
                for one in signals:
                    signal.signal(one, signal.SIG_IGN)
                self._save_and_exit(submission)

        for one in signals:
            signal.signal(one, handle)

    def _save_and_exit(self, call: utils.DelayedSubmission) -> None:
        next_call = call._checkpoint_function()
        if next_call is None:
            raise utils.UncompletedJobError("Job not requeued because: checkpoint function returned None.")

        saved = self.paths.saved_pickle
        saved.parent.mkdir(exist_ok=True)
        draft = saved.with_suffix(".tmp")
        next_call.dump(draft)
        draft.replace(saved)
        sys.exit(REQUEUE_EXIT_CODE)


def is_checkpointable(call: utils.DelayedSubmission) -> bool:
    return any(callable(getattr(call.function, name, None)) for name in ("checkpoint", "__submitit_checkpoint__"))


def main(tasks_per_node: int, import_paths: list[str]) -> None:
    """Runs this server's tasks. `import_paths` are relative to the run's folder."""
    is_started_by_launcher = sys.argv[1:] == ["--task"]
    if tasks_per_node > 1 and not is_started_by_launcher:
        sys.exit(_launch(tasks_per_node))
    if not is_started_by_launcher:
        os.environ.update(_variables_of(0, 1))

    # submitit's TorchDistributedEnvironment sets these itself, and fails if they exist.
    for name in ("MASTER_ADDR", "MASTER_PORT"):
        os.environ.pop(name, None)

    sys.path[1:1] = map(os.path.abspath, import_paths)
    os.makedirs(RESULTS, exist_ok=True)
    os.environ["SUBMITIT_FOLDER"] = os.path.abspath(RESULTS)

    # A checkpoint of the whole folder may hold this task's result from an earlier run.
    CausewayJobEnvironment().paths.result_pickle.unlink(missing_ok=True)
    submission.process_job(os.environ["SUBMITIT_FOLDER"])


def _variables_of(local_rank: int, tasks_per_node: int) -> dict[str, str]:
    node = int(os.environ.get("CAUSEWAY_RANK", "0"))
    nodes = int(os.environ.get("CAUSEWAY_RANKS", "1"))
    return {
        "SUBMITIT_EXECUTOR": CausewayJobEnvironment.name(),
        "SUBMITIT_CAUSEWAY_TASKS": str(nodes * tasks_per_node),
        "SUBMITIT_CAUSEWAY_GLOBAL_RANK": str(node * tasks_per_node + local_rank),
        "SUBMITIT_CAUSEWAY_LOCAL_RANK": str(local_rank),
    }


def _launch(count: int) -> int:
    """Starts `count` tasks, as srun does. Returns the exit code of the first that fails, which ends the others."""
    command = [sys.executable, sys.argv[0], "--task"]
    tasks = [subprocess.Popen(command, env=os.environ | _variables_of(rank, count)) for rank in range(count)]
    running = {task.pid for task in tasks}

    def forward(number: int, _: FrameType | None = None) -> None:
        for task in tasks:
            if task.pid in running:
                os.kill(task.pid, number)

    for number in (signal.SIGTERM, CausewayJobEnvironment._usr_sig()):
        signal.signal(number, forward)

    while running:
        # The task is reaped only after it has left `running`, so that `forward` never signals a process that is gone.
        ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)
        assert ended is not None
        is_task = ended.si_pid in running
        running.discard(ended.si_pid)
        code = os.waitstatus_to_exitcode(os.waitpid(ended.si_pid, 0)[1])

        if is_task and code != 0:
            forward(signal.SIGKILL)
            return code if code > 0 else 128 - code
    return 0
