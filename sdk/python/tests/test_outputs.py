"""Archives from another region cannot write outside the download folder."""

import hashlib
import io
import tarfile

import pytest

from causeway import Artifact, CausewayError
from causeway._outputs import save

FILE, LINK = tarfile.REGTYPE, tarfile.SYMTYPE


@pytest.mark.parametrize(
    "entries",
    [
        [("../escaped", FILE, "")],
        [("{outside}/escaped", FILE, "")],
        [("up", LINK, ".."), ("up/escaped", FILE, "")],
        [("here", LINK, "."), ("up", LINK, "here/..")],
        [("up", LINK, "{outside}")],
        [("existing/escaped", FILE, "")],
        [("pipe", tarfile.FIFOTYPE, "")],
    ],
)
def test_entries_that_leave_the_folder_are_refused(entries, tmp_path):
    root, content = tmp_path / "root", io.BytesIO()
    root.mkdir()
    (root / "existing").symlink_to(tmp_path)
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, kind, target in entries:
            info = tarfile.TarInfo(name.format(outside=tmp_path))
            info.type, info.linkname = kind, target.format(outside=tmp_path)
            archive.addfile(info)
    digest = "sha256:" + hashlib.sha256(content.getvalue()).hexdigest()
    with pytest.raises(CausewayError):
        save(Artifact("a.tar", digest, 0, False, "."), [content.getvalue()], root)
    assert list(tmp_path.iterdir()) == [root]


def test_a_damaged_download_replaces_nothing(tmp_path):
    (tmp_path / "model").write_text("old")
    with pytest.raises(CausewayError, match="digest"):
        save(Artifact("model", "sha256:0", 3, False, None), [b"new"], tmp_path)
    assert [path.read_text() for path in tmp_path.iterdir()] == ["old"]
