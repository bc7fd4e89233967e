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


def test_an_archive_with_a_stored_name_is_verified_by_its_chunks(tmp_path):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("model"))
    tar = content.getvalue()
    chunk_list = b"".join(
        hashlib.sha256(part).digest() + len(part).to_bytes(4, "big") for part in (tar[:512], tar[512:])
    )

    def download(*pieces):
        artifact = Artifact("a.tar", "sha256:0", len(tar), False, ".")
        return save(artifact, pieces, tmp_path, Names(tmp_path), None, chunk_list)

    for wrong in (tar[:-1], tar + b"\0", tar[:-1] + b"x"):
        with pytest.raises(CausewayError, match="list of chunks"):
            download(wrong[:700], wrong[700:])
    assert not list(tmp_path.iterdir())
    assert download(tar[:100], tar[100:700], tar[700:]) == [tmp_path / "model"]
