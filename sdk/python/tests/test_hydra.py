"""The real Hydra, with the installed wheel as its plugin. Needs a node, like test_live."""

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

CONFIG = """
word: trained
rate: 0
hydra:
  job: {chdir: true}
  launcher: {env: {PYTHONPATH: vendor}}
"""

APP = """
import os
from pathlib import Path

import hydra

@hydra.main(version_base="1.3", config_path="conf", config_name="config")
def main(config):
    code = Path(hydra.utils.get_original_cwd())
    Path("model.txt").write_text(f"{config.word} {config.rate} {len(list(code.glob('multirun/**/model.txt')))}")
    if config.rate == "crash":
        os._exit(3)
    if config.rate == "raise":
        raise ValueError("diverged")

main()
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """It has copies of Hydra's packages, as no environment can be built offline. The server gets no launcher."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    project = tmp_path / "project"
    (project / "conf").mkdir(parents=True)
    (project / "conf/config.yaml").write_text(CONFIG)
    (project / "app.py").write_text(APP)

    for package in ("antlr4", "hydra", "omegaconf", "packaging", "yaml"):
        source = Path(find_spec(package).origin).parent
        shutil.copytree(source, project / "vendor" / package, ignore=shutil.ignore_patterns(".gitignore"))
    return project


def sweep(project: Path, *overrides: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "app.py", "--multirun", "hydra/launcher=causeway", *overrides]
    return subprocess.run(command, cwd=project, capture_output=True, text=True, check=False, timeout=120)


def test_output_folders_come_back_also_from_failed_jobs_and_are_not_sent_again(project: Path, tmp_path: Path) -> None:
    first = sweep(project, "rate=1")
    assert first.returncode == 0, first.stderr
    [folder] = project.glob("multirun/*/*/0")
    assert (folder / "model.txt").read_text() == "trained 1 0"
    assert (folder / ".hydra/overrides.yaml").read_text() == "- rate=1\n"

    results = tmp_path / "results"
    second = sweep(project, "rate=crash,raise", f"hydra.sweep.dir={results}", "hydra.sweep.subdir=${rate}")
    assert "exit code 3" in second.stderr
    assert (results / "crash/model.txt").read_text() == "trained crash 0"
    assert "ValueError: diverged" in (results / "raise/app.log").read_text()


def test_an_application_without_the_submitit_launcher_gets_no_warning() -> None:
    script = "import sys; sys.modules['hydra_plugins.hydra_submitit_launcher'] = None\n"
    script += "import hydra_plugins.causeway_launcher as plugin; assert not hasattr(plugin, 'CausewayLauncher')"
    subprocess.run([sys.executable, "-W", "error", "-c", script], check=True)
