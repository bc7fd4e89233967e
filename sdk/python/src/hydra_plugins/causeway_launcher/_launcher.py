"""Hydra's submitit launcher, for servers that share no folder with the client.

The base class composes a job's configuration on the server, from the client's absolute paths, and leaves its output
folder there. This one composes it on the client, and downloads the folder.

The launcher is pickled with its code, so a server needs only Hydra itself. That is one reason why `causeway` and
submitit are imported inside functions. The other is that Hydra imports this module at every start.
"""

import logging
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from hydra.core.config_store import ConfigStore
from hydra.core.singleton import Singleton
from hydra.core.utils import JobReturn, JobStatus, filter_overrides, run_job, setup_globals
from hydra_plugins.hydra_submitit_launcher import config as base_config
from hydra_plugins.hydra_submitit_launcher import submitit_launcher as base_launcher
from omegaconf import DictConfig, open_dict

if TYPE_CHECKING:
    from causeway.submitit import CausewayExecutor, CausewayJob

log = logging.getLogger(__name__)

# `hydra.sweep.dir` on the server, relative to the run's folder. That of the client may be an absolute path.
SWEEP_FOLDER = "hydra-sweep"


@dataclass
class CausewayConf(base_config.BaseQueueConf):  # type: ignore[misc]
    """The parameters of `CausewayExecutor`, without the prefix `causeway_`."""

    _target_: str = f"{__name__}.CausewayLauncher"

    environment: Any = None
    image: str | None = None
    gpu_model: str | None = None
    storage_gb: float | None = None
    concurrency: int | None = None
    inputs: list[Any] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    secrets: list[str] = field(default_factory=list)
    placement: dict[str, Any] = field(default_factory=dict)
    python: str = "python3"
    # How often a job starts again, with its files, after its time limit.
    max_num_timeout: int = 0
    # Any other parameter, such as `budget`.
    additional_parameters: dict[str, Any] = field(default_factory=dict)


ConfigStore.instance().store(group="hydra/launcher", name="causeway", node=CausewayConf, provider="causeway")


class CausewayLauncher(base_launcher.BaseSubmititLauncher):  # type: ignore[misc]
    """Submits each batch of a sweep as an array, and saves its jobs' output folders in `hydra.sweep.dir`."""

    def launch(self, job_overrides: Sequence[Sequence[str]], initial_job_idx: int) -> Sequence[JobReturn]:
        import cloudpickle

        # Hydra logs at the level INFO, at which httpx reports every request.
        requests = logging.getLogger("httpx")
        requests.setLevel(requests.level or logging.WARNING)

        assert self.config is not None
        executor = self._executor()
        sweep_folder = Path(self.config.hydra.sweep.dir)
        _create_sweep_folder(sweep_folder, self.config.hydra.sweep.get("mode"))

        configs = []
        for number, overrides in enumerate(job_overrides, initial_job_idx):
            log.info("\t#%d : %s", number, " ".join(filter_overrides(overrides)))
            configs.append(self._job_config(overrides, number))

        for module in (sys.modules[__name__], base_config, base_launcher):
            cloudpickle.register_pickle_by_value(module)
        submitted = executor.map_array(self, configs, [Singleton.get_state()] * len(configs))
        jobs = cast("list[CausewayJob[JobReturn]]", submitted)
        log.info("Causeway task %s, sweep output dir : %s", jobs[0].job_id.partition("_")[0], sweep_folder)

        # A job that has crashed raises an error, so all folders are downloaded first.
        for job in jobs:
            _download(job, sweep_folder)
        return [job.results()[0] for job in jobs]

    def __call__(self, config: DictConfig, singleton_state: dict[type, Singleton]) -> JobReturn:
        """Runs one job on the server."""
        import submitit

        assert self.hydra_context is not None
        assert self.task_function is not None
        Singleton.set_state(singleton_state)
        setup_globals()

        with open_dict(config.hydra):
            config.hydra.job.id = submitit.JobEnvironment().job_id
            config.hydra.runtime.cwd = os.getcwd()

        result = run_job(self.task_function, config, "hydra.sweep.dir", "hydra.sweep.subdir", self.hydra_context)
        if result.status == JobStatus.FAILED:
            # The exception loses its traceback when it is pickled.
            log.error("the job failed", exc_info=result._return_value)
        return result

    def _job_config(self, overrides: Sequence[str], number: int) -> DictConfig:
        assert self.hydra_context is not None
        assert self.config is not None

        config: DictConfig = self.hydra_context.config_loader.load_sweep_config(self.config, list(overrides))
        with open_dict(config.hydra):
            config.hydra.job.num = number
            config.hydra.sweep.dir = SWEEP_FOLDER
        return config

    def _executor(self) -> "CausewayExecutor":
        from causeway.submitit import CausewayExecutor

        parameters = {name: value for name, value in self.params.items() if value not in ([], {})}
        parameters |= parameters.pop("additional_parameters", {})
        if "outputs" in parameters:
            raise ValueError("a Hydra job has no parameter outputs: write its files into hydra.runtime.output_dir")

        executor = CausewayExecutor(
            parameters.pop("submitit_folder"),
            max_num_timeout=parameters.pop("max_num_timeout"),
            python=parameters.pop("python"),
        )
        executor.update_parameters(**parameters, outputs=[{"path": f"{SWEEP_FOLDER}/", "optional": True}])
        return executor


def _create_sweep_folder(folder: Path, mode: object) -> None:
    """A new folder ignores itself, so that later sweeps do not upload its models with the code."""
    folder.mkdir(parents=True, exist_ok=True)
    if mode is not None:
        folder.chmod(int(str(mode), 8))

    # Hydra's sweeper writes this file before it launches any job.
    if all(path.name == "multirun.yaml" for path in folder.iterdir()):
        (folder / ".gitignore").write_text("*\n")


def _download(job: "CausewayJob[JobReturn]", sweep_folder: Path) -> None:
    """Waits for a job, and moves what it wrote into `sweep_folder`, over the files of the same names."""
    job.wait()
    if not job._started_task():
        return

    with tempfile.TemporaryDirectory(dir=sweep_folder, prefix=".download-") as scratch:
        received = Path(scratch, SWEEP_FOLDER)
        for file in job.download(scratch):
            if file.is_relative_to(received):
                place = sweep_folder / file.relative_to(received)
                place.parent.mkdir(parents=True, exist_ok=True)
                file.replace(place)
