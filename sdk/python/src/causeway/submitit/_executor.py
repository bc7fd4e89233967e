"""Turns submitit's parameters and calls into a task document, and submits it."""

import copy
import math
import os
import shutil
import site
import sys
import tempfile
from pathlib import Path
from typing import Any

import submitit
from submitit.core import utils

from ..client import Client
from ..errors import CausewayError
from ..models import Json, Task
from ._bundle import PYTHON_VERSION, write_bundle
from ._job import CausewayJob, Watcher
from ._runtime import CALLS, FOLDER, REQUEUE_EXIT_CODE, RESULTS, STATE, is_checkpointable

# The parameters that all of submitit's executors have.
SHARED = (
    *("name", "timeout_min", "nodes", "tasks_per_node"),
    *("cpus_per_task", "gpus_per_node", "mem_gb", "stderr_to_stdout"),
)

# No name below may also be a parameter of Slurm's executor, such as `setup`. AutoExecutor takes a name without a prefix
# for that of the last executor that has it, so installing this plugin would take the parameter away from Slurm.
FIELDS = (
    *("workdir", "image", "image_pull_secret", "environment", "env", "secrets", "inputs", "outputs", "volumes"),
    *("checkpoint", "shared_folder", "placement", "objective", "budget", "booking", "capacity", "priority"),
    *("grace_period", "stall_timeout", "after", "after_any", "notify"),
)
OTHERS = ("gpu_model", "storage_gb", "concurrency")

# The defaults of Slurm's executor.
TIMEOUT_MINUTES = 5
GRACE_PERIOD = "90s"

ATTEMPTS_MAX = 20
BUNDLE = f"{FOLDER}/run.zip"


class CausewayExecutor(submitit.Executor):
    """Submits each call as a task, and each batch of calls as an array. `folder` need not be shared.

    A checkpointable callable is requeued up to `max_num_timeout` times. `python` is the shell command that starts
    Python on the server. `client` defaults to `Client()`. With AutoExecutor, each has the prefix `causeway_`.
    """

    job_class = CausewayJob

    def __init__(
        self,
        folder: str | Path,
        max_num_timeout: int = 3,
        max_pickle_size_gb: float = 1.0,
        python: str = "python3",
        client: Client | None = None,
    ) -> None:
        super().__init__(folder)
        if not 0 <= max_num_timeout < ATTEMPTS_MAX:
            raise ValueError(f"max_num_timeout is {max_num_timeout}, but must be from 0 to {ATTEMPTS_MAX - 1}")

        self.max_num_timeout = max_num_timeout
        self.max_pickle_size_gb = max_pickle_size_gb
        self.python = python
        self._client = client

    @classmethod
    def affinity(cls) -> int:
        """AutoExecutor never chooses this executor by itself: it costs money, and sends code to other organisations."""
        return 0

    @classmethod
    def _valid_parameters(cls) -> set[str]:
        return {*SHARED, *FIELDS, *OTHERS}

    def _internal_update_parameters(self, **kwargs: Any) -> None:
        valid = self._valid_parameters()
        if unknown := sorted(kwargs.keys() - valid):
            raise ValueError(f"Causeway has no parameter {', '.join(unknown)}; it has {', '.join(sorted(valid))}")

        for name in ("timeout_min", "nodes", "tasks_per_node", "cpus_per_task", "mem_gb", "storage_gb", "concurrency"):
            if kwargs.get(name) is not None and kwargs[name] <= 0:
                raise ValueError(f"{name} is {kwargs[name]}, but must be positive")
        self.parameters.update(kwargs)

    def _internal_process_submissions(
        self, delayed_submissions: list[utils.DelayedSubmission]
    ) -> list[submitit.Job[Any]]:
        parameters = {name: value for name, value in self.parameters.items() if value is not None}
        tasks_per_node = parameters.get("tasks_per_node", 1)
        tasks = range(parameters.get("nodes", 1) * tasks_per_node)
        is_array = len(delayed_submissions) > 1

        # An unusable folder must fail before anything runs.
        utils.JobPaths(self.folder, "0_0" if is_array else "0").folder  # noqa: B018
        utils.JobPaths.get_first_id_independent_folder(self.folder).mkdir(parents=True, exist_ok=True)

        with tempfile.TemporaryDirectory() as scratch:
            calls = Path(scratch, "calls")
            self._dump(delayed_submissions, calls)
            bundle = Path(scratch, "run.zip")
            write_bundle(bundle, tasks_per_node, _import_paths(parameters.get("workdir", ".")))

            document = self._document(parameters, delayed_submissions)
            document["inputs"] += [{"path": CALLS, "from": calls}, {"path": BUNDLE, "from": bundle}]
            task = self._submit(document)

            watcher = Watcher(task.id, self._client)
            jobs: list[submitit.Job[Any]] = []
            for index in range(len(delayed_submissions)):
                job_id = f"{task.id}_{index}" if is_array else task.id
                job: CausewayJob[Any] = CausewayJob(self.folder, job_id, tasks, tasks_per_node, watcher)
                job.paths.folder.mkdir(parents=True, exist_ok=True)
                shutil.move(calls / f"{index}.pkl", job.paths.submitted_pickle)
                jobs.append(job)
        return jobs

    def _dump(self, calls: list[utils.DelayedSubmission], folder: Path) -> None:
        folder.mkdir()
        total_bytes = 0

        for index, call in enumerate(calls):
            file = folder / f"{index}.pkl"
            call.dump(file)
            total_bytes += file.stat().st_size
            if total_bytes > self.max_pickle_size_gb * 2**30:
                raise utils.FailedSubmissionError(
                    f"the pickled calls exceed {self.max_pickle_size_gb} GB: "
                    "name large data in causeway_inputs, or raise causeway_max_pickle_size_gb"
                )

    def _document(self, parameters: Json, calls: list[utils.DelayedSubmission]) -> Json:
        document: Json = {
            "name": parameters.get("name", "submitit"),
            "workdir": ".",
            "run": f"exec {self.python} {BUNDLE}" + (" 2>&1" if parameters.get("stderr_to_stdout") else ""),
            "ranks": parameters.get("nodes", 1),
            "resources": _resources(parameters),
            "max_runtime": f"{math.ceil(parameters.get('timeout_min', TIMEOUT_MINUTES) * 60)}s",
            "grace_period": GRACE_PERIOD,
        }
        document |= {name: parameters[name] for name in FIELDS if name in parameters}
        document["inputs"] = _listed(document.get("inputs"))
        document["outputs"] = [*_listed(document.get("outputs")), {"path": f"{RESULTS}/", "optional": True}]

        if environment := document.get("environment"):
            fields = environment if isinstance(environment, dict) else {"file": environment}
            document["environment"] = {"python": PYTHON_VERSION, **fields}

        if len(calls) > 1:
            document["array"] = {"indices": f"0-{len(calls) - 1}", "concurrency": parameters.get("concurrency")}

        if any(map(is_checkpointable, calls)):
            document["checkpoint"] = _with_state(document.get("checkpoint"), "shared_folder" in document)
            document["retry"] = {"max_attempts": self.max_num_timeout + 1, "on_exit": [REQUEUE_EXIT_CODE]}
        return document

    def _submit(self, document: Json) -> Task:
        try:
            client = copy.copy(self._client) if self._client else Client()
            # The folder of any executor is usually inside the `workdir`, and grows with each job.
            client._skips_job_files = True
            try:
                return client.submit(document)
            finally:
                if not self._client:
                    client.close()
        except CausewayError as error:
            raise utils.FailedSubmissionError(str(error)) from error


def _resources(parameters: Json) -> Json:
    """What each server gets. The node has defaults for the rest."""
    resources: Json = {}
    if cores := parameters.get("cpus_per_task"):
        resources["cpu"] = cores * parameters.get("tasks_per_node", 1)
    elif not parameters.get("gpus_per_node"):
        resources["cpu"] = parameters.get("tasks_per_node", 1)

    for field, name in (("memory", "mem_gb"), ("storage", "storage_gb")):
        if name in parameters:
            resources[field] = f"{math.ceil(parameters[name] * 1024)}MiB"

    if count := parameters.get("gpus_per_node"):
        resources["gpus"] = f"{parameters['gpu_model']}:{count}" if "gpu_model" in parameters else count
    elif "gpu_model" in parameters:
        raise ValueError("causeway_gpu_model needs gpus_per_node")
    return resources


def _with_state(checkpoint: Any, has_shared_folder: bool) -> Any:
    """The whole working folder, as on a cluster. If the user's `checkpoint` names paths: those, and the requeued call."""
    fields = dict(checkpoint) if isinstance(checkpoint, dict) else {"paths": checkpoint}
    paths = [os.fspath(path) for path in _listed(fields.pop("path", None)) + _listed(fields.pop("paths", None))]

    if "." in paths:
        return checkpoint
    if paths:
        return fields | {"paths": [*paths, STATE]}

    # A checkpoint cannot enclose a shared folder.
    return fields | {"path": STATE if has_shared_folder else "."}


def _import_paths(workdir: str | os.PathLike[str]) -> list[str]:
    """The `workdir`, and the folders in it from which this program imports, such as that of its script."""
    if not workdir:
        return []

    root = Path(workdir).resolve()
    paths = [Path(entry).resolve() for entry in sys.path]
    installed = [Path(prefix).resolve() for prefix in (sys.prefix, sys.base_prefix, site.getuserbase())]
    prefixes = [prefix for prefix in installed if not root.is_relative_to(prefix)]

    own = [path for path in paths if path.is_relative_to(root) and not any(map(path.is_relative_to, prefixes))]
    return list(dict.fromkeys(path.relative_to(root).as_posix() for path in [*own, root]))


def _listed(value: Any) -> list[Any]:
    if value is None:
        return []
    return list(value) if isinstance(value, list | tuple) else [value]
