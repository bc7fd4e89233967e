"""Archives from another region cannot write outside the download folder."""

import hashlib
import io
import tarfile

import pytest

from causeway import Artifact, CausewayError, _portable
from causeway._outputs import save
from causeway._portable import Names

FILE, LINK = tarfile.REGTYPE, tarfile.SYMTYPE


def unpack(entries, root):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, kind, target in entries:
            info = tarfile.TarInfo(name.format(outside=root.parent))
            info.type, info.linkname = kind, target.format(outside=root.parent)
            archive.addfile(info)
    digest = "sha256:" + hashlib.sha256(content.getvalue()).hexdigest()
    return save(Artifact("a.tar", digest, 0, False, "."), [content.getvalue()], root, Names(root))


@pytest.mark.parametrize(
    "entries",
    [
        [("../escaped", FILE, "")],
        [("{outside}/escaped", FILE, "")],
        [("up", LINK, ".."), ("up/escaped", FILE, "")],
        [("here", LINK, "."), ("up", LINK, "here/..")],
        [("up", LINK, "{outside}")],
        [("existing/escaped", FILE, "")],
        [(".", FILE, "")],
        [("pipe", tarfile.FIFOTYPE, "")],
    ],
)
def test_entries_that_leave_the_folder_are_refused(entries, tmp_path):
    root = tmp_path / "root"
    root.mkdir()
    (root / "existing").symlink_to(tmp_path)
    with pytest.raises(CausewayError):
        unpack(entries, root)
    assert list(tmp_path.iterdir()) == [root]


def test_names_that_windows_would_misread_are_escaped(tmp_path, monkeypatch):
    monkeypatch.setattr(_portable, "IS_WINDOWS", True)
    names = [r"..\..\x", "C:/10:00.txt", "nul/Com1.tar.gz", ".. /end.", "caf\udce9", "模型/console"]
    written = unpack([*((name, FILE, "") for name in names), ("link", LINK, r"..\..")], tmp_path)

    expected = ["..%5C..%5Cx", "C%3A/10%3A00.txt", "%6Eul/%43om1.tar.gz", "..%20/end%2E", "caf%E9", "模型/console"]
    assert written == [tmp_path / name for name in [*expected, "link"]]
    assert (tmp_path / "link").read_text() == r"..\.."


def test_names_that_differ_only_in_case_are_refused_where_one_would_replace_the_other(tmp_path, monkeypatch):
    monkeypatch.setattr(_portable, "_ignores_case", lambda _: True)
    with pytest.raises(CausewayError, match="'Model' and 'model' differ only in case"):
        unpack([("Model", FILE, ""), ("model", FILE, "")], tmp_path)
    assert not list(tmp_path.iterdir())


def test_a_damaged_download_replaces_nothing(tmp_path):
    (tmp_path / "model").write_text("old")
    with pytest.raises(CausewayError, match="digest"):
        save(Artifact("model", "sha256:0", 3, False, None), [b"new"], tmp_path, Names(tmp_path))
    assert [path.read_text() for path in tmp_path.iterdir()] == ["old"]
