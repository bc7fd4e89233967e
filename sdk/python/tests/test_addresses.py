"""Addresses, recipes and running them again. Needs a node, like test_live."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from causeway import ApiError, CausewayError, Client, QuoteDeclined

COMMIT = "c0ffee" * 6 + "c0de"


@pytest.fixture
def client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    with Client() as client:
        yield client


def files_in(folder: str) -> dict[str, str]:
    files = filter(Path.is_file, Path(folder).rglob("*"))
    return {file.relative_to(folder).as_posix(): file.read_text() for file in files}


def test_a_version_is_explained_downloaded_and_made_again(client: Client) -> None:
    def write_words(word: str) -> str:
        document = {"name": "wording", "run": f"echo {word} >text", "outputs": [{"path": "text", "to": "data:terms"}]}
        return client.wait(client.submit(document)).id

    script = 'mkdir -p out/sub; cp terms/text out/sub; printf %s "$NOTE" >out/note'
    Path("make.sh").write_text(script)
    making = {"name": "making", "workdir": ".", "run": "sh make.sh", "inputs": ["data:terms"], "env": {"NOTE": "a\tb"}}
    writer = write_words("old")
    made = client.wait(client.submit(making | {"outputs": [{"path": "out/", "to": "data:made"}]}, git_commit=COMMIT))
    write_words("new")
    Path("make.sh").write_text("exit 1")

    recipe, ancestor = client.show(client.dataset("data:made@1"))
    assert (recipe.id, recipe.parents, ancestor.id) == (made.id, [writer], writer)
    assert client.get("data:made@1").id == client.row("task:making").id == made.id

    client.download("data:made@1", "code", code=True)
    client.download("data:made@1/sub", "part")
    assert files_in("code") == {"make.sh": script}
    assert files_in("part") == {"sub/text": "old\n"}
    with pytest.raises(CausewayError, match='no file or folder "su"'):
        client.download("data:made@1/su", "part")

    same = client.wait(client.rerun("data:made@1"))
    client.download(same, "same")
    assert files_in("same") == {"out/sub/text": "old\n", "out/note": "a\tb"}
    assert client.row(same).git_commit == COMMIT
    assert len(client.datasets("made")) == 1

    changed = client.wait(client.rerun("data:made@1", latest=True, name="-changed", memory="300M"))
    client.download("task:-changed/out/sub", "changed")
    assert files_in("changed") == {"out/sub/text": "new\n"}
    assert client.purchase(changed).memory_bytes == 300 << 20

    with pytest.raises(QuoteDeclined):
        client.rerun(made, confirm=lambda _: False)

    client.delete_dataset("data:terms@1")
    assert client.show(made)[0].unavailable_inputs == ["data:terms@1"]
    with pytest.raises(ApiError, match="terms@1"):
        client.rerun("data:made@1")
    for name in ("terms", "made"):
        client.delete_dataset(name)


def test_what_cannot_be_shown_or_run_again_is_refused(client: Client) -> None:
    with pytest.raises(ApiError, match="--no-such-task") as refusal:
        client.show("--no-such-task")
    assert refusal.value.status == 404

    with pytest.raises(CausewayError, match="not a service"):
        client.rerun("service:chat")
    with pytest.raises(CausewayError, match="--colour"):
        client.rerun("making", colour="red")
    with pytest.raises(TypeError, match="dry_run"):
        client.rerun("making", dry_run=True)
