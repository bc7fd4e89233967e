"""Files from earlier runs, and the folders of a sweep. Needs a node, like test_live."""

import os
import subprocess
from pathlib import Path

import pytest

from causeway import Client
from causeway._earlier import record_fetched


@pytest.fixture(autouse=True)
def workdir(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    return Path.cwd()


def test_a_sweep_starts_fresh_and_has_the_folders_of_the_cli(workdir, tmp_path, caplog):
    run = "mkdir -p ckpt; test -e ckpt/model || echo $lr > ckpt/model"
    document = {"name": "fit", "workdir": ".", "run": run, "checkpoint": "ckpt", "outputs": ["ckpt/"]}

    with Client() as client:
        client.attach(client.submit({**document, "env": {"lr": "first"}}))
        sweep = client.submit({**document, "sweep": ["lr=0.1,a/b"]})
        written = client.attach(sweep)
    assert 'not sent: "ckpt/model"' in caplog.text

    expected = {"0-lr=0.1/ckpt/model": "0.1\n", "1-lr=a_b/ckpt/model": "a/b\n"}
    assert {str(path): path.read_text() for path in written} == expected
    command = [os.environ["CAUSEWAY_PROGRAM"], "task", "artifacts", sweep.id, "--output", tmp_path / "cli"]
    subprocess.run(command, check=True)
    assert {name: (tmp_path / "cli" / name).read_text() for name in expected} == expected


def test_only_a_fetched_checkpoint_is_left_out_by_default(workdir, caplog):
    def sent(fresh=None):
        run = r"find ckpt results -type f -printf '%f\n'"
        document = {"name": "sent", "workdir": workdir, "run": run, "checkpoint": "ckpt", "outputs": ["results/"]}
        with Client() as client:
            return sorted(client.logs(client.wait(client.submit(document, fresh=fresh)), stream="stdout").split())

    for name in ("ckpt/.gitkeep", "ckpt/step/state", "results/old"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).touch()
    everything = [".gitkeep", "old", "state"]

    assert sent() == everything
    assert 'starts with the local checkpoint: "ckpt/step/state"' in caplog.text
    assert 'in its outputs: "results/old"' in caplog.text
    assert sent(fresh=True) == [".gitkeep", "old"]

    record_fetched(Path("ckpt"), [Path("ckpt/step/state")])
    assert sent() == [".gitkeep", "old"]
    assert sent(fresh=False) == everything

    Path("ckpt/step/state").write_text("edited")
    assert sent() == everything
