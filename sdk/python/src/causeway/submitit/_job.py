"""Follows a job, and downloads its result and logs to the places where submitit reads them."""

import logging
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

import submitit
from submitit.core import core, utils

from .._http import Outage
from ..client import Client, _decoded
from ..errors import ApiError, CausewayError, TaskFailed
from ..models import Artifact, LogEntry, Stream, Task
from ._runtime import FOLDER, RESULTS

R = TypeVar("R")
T = TypeVar("T")

# Slurm's names. A task in any other state is PENDING.
STATES = {
    "running": "RUNNING",
    "finishing": "COMPLETING",
    "succeeded": "COMPLETED",
    "failed": "FAILED",
    "cancelled": "CANCELLED",
}
POLL_SECONDS_MIN = 0.5
POLL_SECONDS_MAX = 30.0


def _write_log(file: Path, entries: Iterator[LogEntry]) -> None:
    """Replaces `file` with a log of any size, unless that cannot be read."""
    texts = _decoded(entries)
    first = next(texts, "")

    with file.open("w", encoding="utf-8") as sink:
        sink.write(first)
        sink.writelines(texts)


class Watcher(core.InfoWatcher):
    """Polls one task, or all elements of an array at once, for the jobs of a submission."""

    def __init__(self, task_id: str, client: Client | None = None) -> None:
        super().__init__()
        self._task_id = task_id
        self._client = client
        self._lock = threading.RLock()
        self._created = time.monotonic()
        self._next_poll = 0.0

        self._whole: Task | None = None
        # By job id. An array's element is missing until the node has begun it.
        self._tasks: dict[str, Task] = {}
        self._cancelled: set[str] = set()
        self._cancel_when_begun: set[str] = set()

    def __reduce__(self) -> tuple[object, ...]:
        """A pickled job has no token. It uses the login of the program that loads it."""
        return type(self), (self._task_id,)

    @property
    def client(self) -> Client:
        self._client = self._client or Client()
        return self._client

    def task(self, job_id: str) -> Task | None:
        """The job's task as of the last poll. For an element that never began, its array once that has ended."""
        return self._tasks.get(job_id) or (self._whole if self._whole and self._whole.ended else None)

    def get_state(self, job_id: str, mode: str = "standard") -> str:
        return self.get_info(job_id, mode)["State"]

    def get_info(self, job_id: str, mode: str = "standard") -> dict[str, str]:
        with self._lock:
            is_due = mode == "force" or (mode == "standard" and time.monotonic() >= self._next_poll)
            if is_due and not self._has_ended(job_id):
                self.update()
            task = self.task(job_id)

        if task is None:
            return {"JobID": job_id, "State": "PENDING"}
        state = STATES.get(task.state, "PENDING")
        if state == "FAILED" and task.reason and task.reason.code == "time_limit":
            state = "TIMEOUT"
        return {"JobID": job_id, "State": state, "Region": task.region or "", "Reason": str(task.reason or "")}

    def update(self) -> None:
        """Keeps the last states while the node is down, as submitit does if `sacct` fails."""
        try:
            self._poll()
        except CausewayError as error:
            # This raises the errors that waiting cannot help.
            Outage().pause(error)

        now = time.monotonic()
        self._next_poll = now + min(POLL_SECONDS_MIN + (now - self._created) / 10, POLL_SECONDS_MAX)

    def _poll(self) -> None:
        self._num_calls += 1
        whole = self.client.get(self._task_id)

        if whole.raw.get("array"):
            for element in map(Task.parse, self.client._items("/v1/tasks", array=whole.id, limit="1000")):
                self._tasks[f"{whole.id}_{element.raw['element']['index']}"] = element
        else:
            self._tasks[whole.id] = whole
        self._whole = whole

        for job_id in self._cancel_when_begun & self._tasks.keys():
            self._cancel_task(self._tasks[job_id].id)
            self._cancel_when_begun.remove(job_id)

    def cancel(self, job_id: str) -> None:
        """The node cancels an element only once it has begun, or together with its whole array."""
        with self._lock:
            if self._whole is None:
                self._poll()
            assert self._whole is not None
            self._cancelled.add(job_id)

            array = self._whole.raw.get("array")
            others = (f"{self._task_id}_{index}" for index in range(array["total"] if array else 0))
            if all(other in self._cancelled or self._has_ended(other) for other in others):
                self._cancel_task(self._task_id)
                self._cancel_when_begun.clear()
            else:
                self._cancel_element(job_id)
            self._next_poll = 0.0

    def _cancel_element(self, job_id: str) -> None:
        try:
            self._cancel_task(job_id.replace("_", "."))
        except ApiError as error:
            if error.status != 404:
                raise
            if not self._cancel_when_begun:
                message = "job %s has not begun; to cancel it, keep waiting for it, or cancel all jobs of its array"
                logging.getLogger("causeway").warning(message, job_id)
            self._cancel_when_begun.add(job_id)

    def _cancel_task(self, task: str) -> None:
        try:
            self.client.cancel(task)
        except ApiError:
            if not self.client.get(task).ended:
                raise

    def _has_ended(self, job_id: str) -> bool:
        task = self.task(job_id)
        return task is not None and task.ended


class CausewayJob(submitit.Job[R]):
    """A task, or the element INDEX of an array if its id is ARRAY_INDEX. `tasks` are submitit's: its processes."""

    watcher: Watcher

    def __init__(
        self,
        folder: str | Path,
        job_id: str,
        tasks: Sequence[int] = (0,),
        tasks_per_node: int = 1,
        watcher: Watcher | None = None,
    ) -> None:
        self.watcher = watcher or Watcher(job_id.partition("_")[0])
        self._tasks_per_node = tasks_per_node
        self._all_tasks = tuple(tasks)
        self._is_fetched = False
        super().__init__(folder, job_id, tasks)

        for part in self._sub_jobs:
            assert isinstance(part, CausewayJob)
            part.watcher = self.watcher
            part._tasks_per_node = tasks_per_node
            part._all_tasks = self._all_tasks

    def cancel(self, check: bool = True) -> None:
        """Asks the job to stop. Without `check`, a failure is only logged."""
        try:
            self.watcher.cancel(self.job_id)
        except CausewayError as error:
            if check:
                raise
            logging.getLogger("causeway").warning("cannot cancel job %s: %s", self.job_id, error)

    def done(self, force_check: bool = False) -> bool:
        """Whether the job has ended. Its result and logs are then in its folder."""
        if self._is_fetched or all(self._paths_of(task).result_pickle.exists() for task in self._tasks):
            return True
        if not self.watcher.is_done(self.job_id, mode="force" if force_check else "standard"):
            return False

        _through_outages(self._fetch)
        for job in (self, *self._sub_jobs):
            assert isinstance(job, CausewayJob)
            job._is_fetched = True
        return True

    def results(self) -> list[R]:
        if self._sub_jobs and (error := self.exception()):
            raise error
        return super().results()

    def exception(self) -> utils.UncompletedJobError | None:
        """Prefers a task's own exception to the errors of the tasks that were stopped because of it."""
        if not self._sub_jobs:
            return super().exception()

        self.wait()
        errors = [error for part in self._sub_jobs if (error := part.exception())]
        return min(errors, key=lambda error: not isinstance(error, utils.FailedJobError), default=None)

    def download(self, folder: str | os.PathLike[str] = ".") -> list[Path]:
        """Waits for the job, and saves its `causeway_outputs` as `Client.outputs` does.

        If it returned none, this saves all files that it wrote. Otherwise a warning names the others.
        """
        self.wait()
        client = self.watcher.client
        task = client.get(self.job_id.replace("_", "."))
        outputs = [artifact for artifact in client._stored_outputs(task) if not _has_results(artifact)]
        if outputs:
            client._report_once(task)
            return client._save(outputs, Path(folder), task, are_outputs=True)

        # The executor's own files, such as the pickled state, are of no use to the caller.
        own = Path(folder) / FOLDER
        is_new = not own.exists()
        written = client.left_behind(task, folder)
        if is_new:
            shutil.rmtree(own, ignore_errors=True)
        return [path for path in written if not path.is_relative_to(own)]

    def _get_outcome_and_result(self) -> tuple[str, Any]:
        if self.paths.result_pickle.exists():
            return super()._get_outcome_and_result()

        state = self.state
        message = f"Job {self.job_id} (task: {self.task_id}) has not produced any output (state: {state})"
        if (task := self.watcher.task(self.job_id)) and task.state == "succeeded":
            message = "\n".join([message, *self.watcher.client.warnings(task)])
        elif task:
            message += f"\n{TaskFailed(task, self.watcher.client._last_lines(task))}"
        raise utils.UncompletedJobError(message)

    def _get_logs_string(self, name: str) -> str | None:
        """Until the job has ended, returns its log so far."""
        if not self.done():
            self._fetch_logs(self._tasks)

        path: Path = getattr(self.paths, name)
        return path.read_text("utf-8") if path.exists() else None

    def _paths_of(self, task: int) -> utils.JobPaths:
        return utils.JobPaths(self.paths._folder, self.job_id, task)

    def _started_task(self) -> Task | None:
        task = self.watcher.task(self.job_id)
        return task if task and not task.raw.get("array") and task.raw.get("runs") else None

    def _fetch(self) -> None:
        """Results come last, because a job that has its result counts as done."""
        if not (task := self._started_task()):
            return
        self._fetch_logs(self._all_tasks)

        client = self.watcher.client
        with tempfile.TemporaryDirectory() as scratch:
            client._save(list(filter(_has_results, client._stored_outputs(task))), Path(scratch), None)

            for paths in map(self._paths_of, self._all_tasks):
                result = Path(scratch, RESULTS, paths.result_pickle.name)
                if result.is_file():
                    _publish(result, paths.result_pickle)

    def _fetch_logs(self, tasks: Sequence[int]) -> None:
        """A server has one log, which goes to the first of its tasks."""
        if not (task := self._started_task()):
            return

        has_ranks = len(self._all_tasks) > self._tasks_per_node
        for first in (number for number in tasks if number % self._tasks_per_node == 0):
            paths = self._paths_of(first)
            paths.folder.mkdir(parents=True, exist_ok=True)
            rank = first // self._tasks_per_node if has_ranks else None

            files: dict[Stream, Path] = {"stdout": paths.stdout, "stderr": paths.stderr}
            for stream, file in files.items():
                try:
                    _write_log(file, self.watcher.client.log_entries(task, stream=stream, rank=rank))
                except ApiError as error:
                    # The result may be there although the log has expired, or was lost with its machine.
                    logging.getLogger("causeway").warning("cannot read the log of job %s: %s", self.job_id, error)


def _has_results(artifact: Artifact) -> bool:
    return artifact.path.startswith(RESULTS)


def _publish(source: Path, destination: Path) -> None:
    """Copies a file so that no reader sees a part of it."""
    destination.parent.mkdir(parents=True, exist_ok=True)
    draft = destination.with_suffix(f".{os.getpid()}-{threading.get_ident()}")
    shutil.copyfile(source, draft)
    draft.replace(destination)


def _through_outages(action: Callable[[], T]) -> T:
    outage = Outage()
    while True:
        try:
            return action()
        except CausewayError as error:
            time.sleep(outage.pause(error))
