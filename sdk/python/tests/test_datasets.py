"""What the folder of a dataset includes, on its way up and down. Needs a node, like test_live."""

from pathlib import Path

import pytest

from causeway import Client
from causeway._checkout import remove_leftovers


def write(root: Path, files: dict[str, str]) -> list[Path]:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return [root / name for name in files]


def test_a_dataset_has_what_dvc_manages(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    project = {
        ".dvc/config": "",
        "dvc.yaml": "stages:\n  split:\n    wdir: src # here\n",
        "dvc.lock": "stages:\n  split:\n    outs:\n    - path: ../data/made/rows\n      md5: a\n",
        "data/.gitignore": "/images\n/made\n/target\n",
        "data/pointer.dvc": "outs:\n- md5: a.dir\n  path: images\n",
        "data/images/a.jpg": "",
        "data/made/rows": "",
        "data/target": "",
    }
    write(tmp_path, project)

    with Client() as client:
        dataset = client.put_dataset("managed", tmp_path / "data")
        client.delete_dataset("managed")

    assert dataset.raw["files"] == 4
    assert caplog.messages[0].endswith('not sent: "target"')


def test_only_unchanged_files_of_the_last_version_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    root = tmp_path / "data"
    remove_leftovers(root, "rows", write(root, {"old/shard": "", "edited": ""}), False)
    write(root, {"edited": "mine", "notes": ""})

    for deletes_all, expected in [(False, ["edited", "new", "notes"]), (True, ["new"])]:
        remove_leftovers(root, "rows", write(root, {"new": ""}), deletes_all)
        assert sorted(path.name for path in root.iterdir()) == expected


def test_an_appended_file_is_the_only_one_that_runs_again(tmp_path: Path) -> None:
    write(tmp_path, {"jan/a": "one", "b": "two"})
    document = {
        "name": "sdk-each",
        "each": "data:sdk-months/*/*",
        "reuse": True,
        "run": 'mkdir out; cp "$file" out',
        "outputs": [{"path": "out/", "to": "data:sdk-copies"}],
    }

    with Client() as client:
        client.put_dataset("sdk-months/jan", tmp_path / "jan")
        client.wait(client.submit(document), timeout=120)
        client.put_dataset("sdk-months/feb/", tmp_path / "b")
        again = client.wait(client.rerun("sdk-each", latest=True), timeout=120)

        written = client.download_dataset("data:sdk-copies/a", tmp_path / "got")
        client.delete_dataset("sdk-months")
        client.delete_dataset("sdk-copies")

    assert again.raw["array"]["summary"] == "1 succeeded, 1 reused"
    assert [path.read_text() for path in written] == ["one"]
