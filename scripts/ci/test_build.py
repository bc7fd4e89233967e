"""Runs the build scripts on clones of a small workspace, with the real cargo and clippy."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FILES = {
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["part"]\n',
    ".cargo/config.toml": "",
    "docs/page.md": "page",
    "node/interfaces/portal/manual.txt": "",
    "outside.txt": "first",
    "part/Cargo.toml": '[package]\nname = "part"\nedition = "2024"\n[lib]\ntest = false\n',
    "part/build.rs": 'fn main() { println!("cargo::rerun-if-changed=watched"); }',
    "part/watched/file": "",
    "part/src/lib.rs": 'pub const TEXT: &str = include_str!("../../outside.txt");',
    "part/src/main.rs": """
        const MANUAL: &[(&str, &[u8])] = include!(concat!(env!("CAUSEWAY_STAMP"), "/manual.rs"));
        fn main() {
            let home = std::fs::canonicalize(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).expect("exists");
            let name = home.file_name().expect("a name").display();
            print!("{name} {} {}", part::TEXT, String::from_utf8_lossy(MANUAL[0].1));
        }""",
}


class Clones(unittest.TestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)

    def clone(self, name, changes=None):
        for path, text in {**FILES, **(changes or {})}.items():
            (self.folder / name / path).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name / path).write_text(text)
        shutil.copytree(ROOT / "scripts", self.folder / name / "scripts")
        shutil.copy(ROOT / "clippy.toml", self.folder / name)

    def script(self, name, script, *arguments):
        variables = {**os.environ, "CARGO_TARGET_DIR": str(self.folder / "target")}
        # Cargo compiles nothing incrementally if this is set.
        variables.pop("CI", None)
        command = [self.folder / name / "scripts" / script, *arguments]
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    def run_program(self, name):
        """Returns its output, and the kinds of crate that were compiled for it."""
        done = self.script(name, "cargo.py", "run", "--verbose")
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout, re.findall(r"--crate-type (\w+)", done.stderr)

    def test_another_clone_compiles_nothing_and_reads_its_own_files(self):
        self.clone("a")
        self.run_program("a")
        shutil.rmtree(self.folder / "a")

        self.clone("b")
        self.assertEqual(self.run_program("b"), ("b first page", []))

    def test_other_content_is_compiled_although_it_is_older_than_the_build(self):
        self.clone("a")
        self.clone("b", {"outside.txt": "other"})

        outputs = [self.run_program(name)[0] for name in "aba"]
        self.assertEqual(outputs, ["a first page", "b other page", "a first page"])

    def test_an_edit_of_the_manual_compiles_only_the_program(self):
        self.clone("a")
        self.run_program("a")

        (self.folder / "a/docs/page.md").write_text("edited")
        self.assertEqual(self.run_program("a"), ("a first edited", ["bin"]))

    def test_a_crate_gets_an_incremental_cache_only_when_it_is_compiled_again(self):
        caches = self.folder / "target/debug/incremental"
        self.clone("a")
        self.run_program("a")
        self.assertEqual(list(caches.glob("part-*")), [])

        (self.folder / "a/outside.txt").write_text("edited")
        self.assertEqual(self.run_program("a")[0], "a edited page")
        self.assertNotEqual(list(caches.glob("part-*")), [])

    def test_a_finding_in_a_library_without_tests_fails_in_every_clone(self):
        library = 'pub const TEXT: &str = ""; pub fn is_blank(text: &str) -> bool { text.len() == 0 }'
        for name in "ab":
            self.clone(name, {"part/src/lib.rs": library})
            done = self.script(name, "ci/lints.py")
            self.assertEqual(done.returncode, 1, done.stdout)
            self.assertIn("len_zero", done.stdout)

        self.clone("c")
        self.assertEqual(self.script("c", "ci/lints.py").returncode, 0)
