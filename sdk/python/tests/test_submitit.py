"""The real submitit, with the installed wheel as its plugin. Needs a node, like test_live."""

import os
import pickle
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import submitit
from submitit.core.utils import FailedJobError, FailedSubmissionError, UncompletedJobError

from causeway import Client
from causeway.submitit import CausewayExecutor


@pytest.fixture
def executor(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    executor = submitit.AutoExecutor("logs/%j", cluster="causeway")
    executor.update_parameters(timeout_min=20, mem_gb=0.25, slurm_partition="ignored")
    return executor


def test_an_array_returns_results_and_exceptions(executor, monkeypatch):
    Path("src").mkdir()
    Path("src/shipped.py").write_text("def divide(a, b):\n    print('dividing', a)\n    return a / b\n")
    monkeypatch.syspath_prepend("src")
    import shipped

    good, bad = executor.map_array(shipped.divide, [6, 1], [3, 0])
    assert pickle.loads(pickle.dumps(good)).result() == 2
    assert "dividing 6" in good.stdout()
    with pytest.raises(FailedJobError, match="ZeroDivisionError"):
        bad.result()
    assert (good.state, bad.state) == ("COMPLETED", "FAILED")


def test_a_checkpointable_callable_is_requeued_with_its_state_and_files(executor):
    class Trainer(submitit.helpers.Checkpointable):
        runs = 0

        def __call__(self):
            self.runs += 1
            if self.runs == 1:
                Path("weights").write_text("saved")
                # The node sends this at the time limit.
                signal.raise_signal(signal.SIGTERM)
            return self.runs, Path("weights").read_text(), submitit.JobEnvironment().job_id

    executor.update_parameters(causeway_checkpoint="weights", causeway_outputs="weights")
    job = executor.submit(Trainer())
    assert job.result() == (2, "saved", job.job_id)
    assert job.download() == [Path("weights")]


def test_a_requeued_callable_finds_its_folders_without_naming_them(executor):
    class Trainer(submitit.helpers.Checkpointable):
        def __call__(self):
            files = [Path("state.pt"), submitit.JobEnvironment().paths.folder / "state.pt"]
            if not files[0].exists():
                for file in files:
                    file.write_text("saved")
                signal.raise_signal(signal.SIGTERM)
            return [file.read_text() for file in files]

    job = executor.submit(Trainer())
    assert job.result() == ["saved", "saved"]
    assert Path("got/state.pt") in job.download("got")


def test_a_job_without_outputs_downloads_what_it_wrote(executor):
    job = executor.submit(lambda: Path("model.pt").write_text("trained"))
    assert Path("got/model.pt") in job.download("got")
    assert Path("got/model.pt").read_text() == "trained"


def test_each_task_of_a_server_has_its_rank_and_no_files_of_earlier_jobs(executor):
    def describe():
        torch = submitit.helpers.TorchDistributedEnvironment().export()
        return torch.rank, torch.world_size, sorted(os.listdir("logs"))

    Path("logs").mkdir()
    Path("logs/notes.txt").touch()
    Path("logs/17_0_result.pkl").touch()
    executor.update_parameters(name="ranks", tasks_per_node=2)
    job = executor.submit(describe)
    assert job.results() == [(0, 2, ["notes.txt"]), (1, 2, ["notes.txt"])]

    with Client() as client:
        purchase = client.purchase("ranks")
    assert (purchase.cpu_milli, purchase.memory_bytes, purchase.max_runtime_s) == (2000, 256 << 20, 1200)


def test_jobs_are_cancelled_also_before_they_begin(executor):
    executor.update_parameters(causeway_concurrency=1, causeway_grace_period="1s")
    jobs = executor.submit_array([signal.pause] * 3)
    for job in reversed(jobs):
        job.cancel()

    for job in jobs:
        with pytest.raises(UncompletedJobError, match="CANCELLED"):
            job.result()


def test_what_cannot_run_is_refused(executor):
    with pytest.raises(ValueError, match="no parameter partition"):
        CausewayExecutor("logs").update_parameters(partition="gpu")

    executor.update_parameters(gpus_per_node=1, causeway_gpu_model="no-such-chip")
    with pytest.raises(FailedSubmissionError, match="no-such-chip"):
        executor.submit(print)


def test_the_plugin_changes_nothing_for_other_executors(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert submitit.AutoExecutor.which() == "local"

    (tmp_path / "srun").touch(0o755)
    slurm = submitit.AutoExecutor(tmp_path)
    assert slurm.cluster == "slurm"
    for name in submitit.SlurmExecutor._valid_parameters():
        assert not slurm._deprecated_args.get(name, "").startswith("causeway_")


def test_the_sdk_does_not_need_submitit():
    subprocess.run([sys.executable, "-c", "import sys; sys.modules['submitit'] = None; import causeway"], check=True)
