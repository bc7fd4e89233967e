"""Plants changes in small workspaces, and runs the real check on them."""

import lzma
import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from planted import ADDED, BASE, BREAKING, COMPATIBLE, THIRD_PARTY_VERSIONS

CHANGE = re.compile(r"\[\[(.*?)\|(.*?)\]\]", re.DOTALL)


def package(folder: str, source: str, manifest_end: str = "", version: str = "1.0.0") -> dict[str, str]:
    manifest = f'[package]\nname = "{Path(folder).name}"\nversion = "{version}"\nedition = "2024"\n{manifest_end}'
    return {f"{folder}/Cargo.toml": manifest, f"{folder}/src/lib.rs": source}


class ApiCheck(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def check(self, *arguments: str, status: int) -> str:
        command = [sys.executable, "-B", str(Path(__file__).resolve().with_name("check.py")), *arguments]
        variables = {**os.environ, "CARGO": "cargo", "CARGO_TARGET_DIR": str(self.folder / "target")}
        workspace = self.folder / "outer"
        result = subprocess.run(command, cwd=workspace, env=variables, text=True, capture_output=True, check=False)

        output = result.stdout + result.stderr
        self.assertEqual(result.returncode, status, output)
        self.assertNotIn("Traceback", output)
        return output

    def release_and_change(self, files: dict[str, str]) -> None:
        self.write({name: CHANGE.sub(r"\1", text) for name, text in files.items()})
        self.check("api.txt.xz", "--record", status=0)
        self.write({name: CHANGE.sub(r"\2", text) for name, text in files.items()})

    def test_exactly_the_breaks_and_additions_behind_a_facade_are_reported(self) -> None:
        files = package("outer", "pub use inner::*;", '[dependencies]\ninner.path = "inner"\n[workspace]')
        files |= package("outer/base", BASE)
        dependencies = '[dependencies]\nbase.path = "../base"\n'
        for name, version in THIRD_PARTY_VERSIONS.items():
            files |= package(name, "pub struct S; pub trait T {}", version=version)
            dependencies += f'{name}.path = "../../{name}"\n'

        modules = (f"pub mod {name} {{ {source} }}" for name, source in (BREAKING | COMPATIBLE | ADDED).items())
        self.release_and_change(files | package("outer/inner", "\n".join(modules), dependencies))

        output = self.check("api.txt.xz", status=1)
        self.assertEqual(set(re.findall(r"no longer true: outer::(\w+)", output)), set(BREAKING))
        self.assertEqual(set(re.findall(r"new and not listed: \w+::(\w+)", output)) - set(BREAKING), set(ADDED))

    def test_the_list_must_name_exactly_the_additions(self) -> None:
        self.release_and_change(package("outer", "[[|pub mod a { pub struct S(pub u8); } pub fn ab() {}]]"))

        self.write({"outer/list": "outer::a::*\nouter::gone"})
        output = self.check("api.txt.xz", "--additions=list", status=1)
        self.assertIn("broken\nnew and not listed: outer::ab\nlisted but not new: outer::gone\n", output)

        self.write({"outer/list": "# A comment.\nouter::a::*\n\nouter::ab"})
        self.check("api.txt.xz", "--additions=list", status=0)

    def test_a_wildcard_may_not_cover_a_crate_or_a_released_item(self) -> None:
        self.release_and_change(package("outer", "pub mod old { pub struct S; [[|pub fn planted() {}]] }"))

        for entry in ("outer::*", "outer::old::*", "new_crate::*"):
            self.write({"outer/list": entry})
            self.assertIn(f"never a crate: {entry}\n", self.check("api.txt.xz", "--additions=list", status=1))

    def test_a_listing_of_the_first_format_is_checked_in_the_same_run(self) -> None:
        self.release_and_change(package("outer", "pub struct S; pub fn f(_: Vec<S>) {} pub fn g(_: u8) {}"))
        first = b"outer::f: fn<>(Vec<S>) -> ()\nouter::g: fn<>(S) -> ()"
        (self.folder / "outer/first.txt.xz").write_bytes(lzma.compress(first))

        output = self.check("first.txt.xz", "api.txt.xz", status=1)
        self.assertEqual(re.findall(r"no longer true: (\S+):", output), ["outer::g"])
        self.check("first.txt.xz", "--record", status=2)

    def test_rustdoc_runs_again_only_after_a_change_or_a_failure(self) -> None:
        source = 'pub const A: &str = concat!(env!("OUT_DIR"), env!("PLANTED"), env!("CARGO_PKG_VERSION"));'
        self.write(package("outer", f"/// [A]\n{source}"))
        self.write({"outer/build.rs": 'fn main() { println!("cargo:rustc-env=PLANTED=1") }'})
        self.check("api.txt.xz", "--record", status=0)

        document = self.folder / "target/api/outer.json"
        written_ns = document.stat().st_mtime_ns
        self.check("api.txt.xz", status=0)
        self.assertEqual(document.stat().st_mtime_ns, written_ns)

        self.write(package("outer", f"/// [B]\n{source}"))
        for _ in range(2):
            self.assertIn("unresolved link to `B`", self.check("api.txt.xz", status=1))


if __name__ == "__main__":
    unittest.main()
