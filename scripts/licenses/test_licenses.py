"""Collects the licences of the packages and the wheels, so that a new dependency fails here and not during a release."""

from __future__ import annotations

import json
import subprocess
import tempfile
import unittest
from pathlib import Path

import components
from collect import collect
from components import ROOT, Json, LicenseError

MIT = components.read(components.STANDARD_TEXTS["MIT"])
# On Linux, the client links nothing that the node does not.
CLIENT_TARGETS = ["x86_64-pc-windows-gnu", "aarch64-apple-darwin"]


class InFolder(unittest.TestCase):
    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        self.folder = Path(temporary.name)


class Products(InFolder):
    def collected(self, product: str, target: str) -> tuple[set[str], str]:
        """Returns the names in the bill of materials, and the licence texts."""
        collect(product, self.folder, target)
        entries = json.loads(components.read(self.folder / "sbom.cdx.json"))["components"]
        self.assertEqual([entry["name"] for entry in entries if not entry.get("licenses")], [])
        return {entry["name"] for entry in entries}, components.read(self.folder / "LICENSE-THIRD-PARTY.txt")

    def test_the_packages_list_crates_native_libraries_and_the_portal(self) -> None:
        names, texts = self.collected("causeway", "x86_64-unknown-linux-gnu")

        self.assertLessEqual({"tokio", "kube", "rocksdb", "snappy", "glibc", "rust-std", "react", "vite"}, names)
        self.assertEqual(names & {"proptest", "criterion", "netsim", "eslint"}, set())
        for phrase in ("The LevelDB Authors", "Apache ECharts", "Parity Technologies", "GCC RUNTIME LIBRARY EXCEPTION"):
            self.assertTrue(phrase in texts, phrase)

    def test_a_wheel_lists_only_what_the_client_links_on_its_target(self) -> None:
        for target in CLIENT_TARGETS:
            with self.subTest(target):
                names, _ = self.collected("causeway-client", target)

                self.assertLessEqual({"clap", "ring", "rust-std"}, names)
                self.assertEqual(names & {"rocksdb", "libp2p", "react"}, set())
                self.assertEqual("mingw-w64" in names, "windows" in target)
                self.assertEqual("security-framework" in names, "apple" in target)

    def test_the_sdk_has_the_licence_of_the_repository(self) -> None:
        subprocess.run(["cmp", "LICENSE", "sdk/python/LICENSE"], cwd=ROOT, check=True)


class Refusals(InFolder):
    def texts(self, name: str = "example", declared: str = "MIT", links: str | None = None) -> dict[str, str]:
        package: Json = {
            "name": name,
            "version": "1.0.0",
            "license": declared,
            "links": links,
            "authors": [],
            "repository": None,
            "manifest_path": self.folder / "Cargo.toml",
        }
        found = components.crate_components(package)
        components.require_texts(found)
        return found[0].texts

    def test_a_file_that_only_names_a_licence_is_no_text(self) -> None:
        (self.folder / "LICENSE").write_text("MIT")
        with self.assertRaisesRegex(LicenseError, r"no licence text:\n  example 1.0.0 \(MIT\)"):
            self.texts()

    def test_the_licence_of_vendored_code_does_not_replace_the_package_s_own(self) -> None:
        (self.folder / "vendor").mkdir()
        (self.folder / "vendor/LICENSE").write_text(MIT)
        with self.assertRaisesRegex(LicenseError, "no licence text"):
            self.texts()

    def test_notices_and_the_licences_of_vendored_code_are_kept(self) -> None:
        (self.folder / "vendor").mkdir()
        names = {"LICENSE-MIT", "NOTICE", "vendor/COPYING"}
        for name in [*names, "license.rs"]:
            (self.folder / name).write_text(MIT)

        self.assertEqual(set(self.texts()), names)

    def test_a_standard_text_is_used_only_while_the_package_declares_that_licence(self) -> None:
        self.assertEqual(self.texts("libp2p-example")["MIT"], MIT)
        with self.assertRaisesRegex(LicenseError, "no licence text"):
            self.texts("libp2p-example", declared="MIT AND ISC")

    def test_an_unknown_native_library_is_refused(self) -> None:
        (self.folder / "LICENSE").write_text(MIT)
        with self.assertRaisesRegex(LicenseError, "may link a native library"):
            self.texts(links="example")
