"""The files that an environment sends, and what changes its build's key."""

import tempfile
import unittest
from pathlib import Path

from causeway._environment import LAYOUT, SOURCES, with_environment_inputs


def sent(files: dict[str, str]) -> tuple[list[str], str | None]:
    """The paths in the build, and the layout."""
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch).resolve()
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)

        document = {"environment": {"file": "requirements.txt"}, "workdir": ".", "inputs": []}
        resolved = with_environment_inputs(document, folder.joinpath, lambda text: {"digest": text.decode()}, False)

    inputs = {entry["path"]: entry.get("digest") for entry in resolved["inputs"]}
    layout = inputs.pop(str(LAYOUT), None)
    return [path.removeprefix(f"{SOURCES}/") for path in inputs], layout


class EnvironmentFiles(unittest.TestCase):
    def test_named_packages_are_sent_but_other_files_are_not(self) -> None:
        files = {"requirements.txt": "wheels/a.whl\n-r base.txt", "base.txt": ".env", "wheels/a.whl": "", ".env": ""}
        self.assertEqual(sent(files), (["base.txt", "requirements.txt", "wheels/a.whl"], None))

    def test_only_code_that_decides_the_installation_changes_the_layout(self) -> None:
        files = {"requirements.txt": "-e .", "setup.py": "", "lab.py": ""}
        self.assertEqual(sent({**files, "lab.py": "edited"}), sent(files))
        self.assertNotEqual(sent({**files, "setup.py": "edited"}), sent(files))
