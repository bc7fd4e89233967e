#!/usr/bin/env -S python3 -B
"""Writes the licences and the bill of materials of a product into a folder, and fails if a licence text is missing.

  LICENSE                     Causeway's own
  LICENSE-THIRD-PARTY.txt     every linked component, with its licence and NOTICE files
  LICENSE-RUST-LIBRARY.html   the Rust project's notices for its standard library
  sbom.cdx.json               the bill of materials

It compiles nothing and reads no program: it describes what this clone and this Rust toolchain would build.
"""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import components
import sbom
from components import ROOT, Component, LicenseError, run

# The crates that hold each product's programs.
PRODUCTS = {"causeway": ["node", "adapters"], "causeway-client": ["node-client"]}
PORTAL_CRATE = "node-portal"
INTRODUCTION = """\
Third-party software in {title}

Part 1 lists each component with its licence, its source and the numbers of its texts.
Part 2 has the texts. A text that several components share appears once.
"""


def render(title: str, found: list[Component]) -> str:
    lines = [INTRODUCTION.format(title=title), "PART 1: COMPONENTS", ""]
    numbers: dict[str, int] = {}
    for component in sorted(found, key=lambda component: (component.name, component.version)):
        lines += [str(component), f"  licence: {component.license}", f"  source: {component.source}"]
        for name, text in component.texts.items():
            number = numbers.setdefault(text.strip("\n"), len(numbers) + 1)
            lines.append(f"  {name}: text {number}")
        lines.append("")

    lines.append("PART 2: TEXTS")
    for text, number in numbers.items():
        lines += ["", f" text {number} ".center(80, "="), "", text]
    return "\n".join(lines) + "\n"


def collect(product: str, folder: Path, target: str, glibc_version: str = "", image: Path | None = None) -> None:
    # The wheel's program is built alone, and the others with `--workspace`.
    crates = components.linked_crates(PRODUCTS[product], target, whole_workspace=product == "causeway")
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={target}"))
    packages = [package for package in metadata["packages"] if (package["name"], package["version"]) in crates]
    own = next(package for package in packages if package["name"] == PRODUCTS[product][0])

    found = components.runtime_components(target, glibc_version)
    for package in packages:
        if package["id"] not in metadata["workspace_members"]:
            found += components.crate_components(package)

    npm_lock = None
    if any(name == PORTAL_CRATE for name, _ in crates):
        npm_lock = components.portal_lock()
        found += components.npm_components(npm_lock)

    components.require_texts(found)
    bom = sbom.scan(product, own["version"], crates, npm_lock, image)
    sbom.complete(bom, found, own["license"])

    folder.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(ROOT / "LICENSE", folder / "LICENSE")
    shutil.copyfile(components.rust_documents() / "COPYRIGHT-library.html", folder / "LICENSE-RUST-LIBRARY.html")
    title = f"{product} {own['version']} for {target}"
    (folder / "LICENSE-THIRD-PARTY.txt").write_text(render(title, found), encoding="utf-8")
    (folder / "sbom.cdx.json").write_text(json.dumps(bom, indent=1) + "\n")


def host_target() -> str:
    return str(re.findall(r"^host: (.*)", run("rustc", "-vV"), re.MULTILINE)[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("product", choices=PRODUCTS)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--target", help="a Rust target (default: this machine)")
    parser.add_argument("--glibc", default="", help="the version of glibc in the static runner, if it is known")
    parser.add_argument("--image", type=Path, help="an image's root folder, whose Debian packages are listed too")
    arguments = parser.parse_args()

    try:
        target = arguments.target or host_target()
        collect(arguments.product, arguments.folder, target, arguments.glibc, arguments.image)
    except (LicenseError, subprocess.CalledProcessError) as error:
        sys.exit(f"licenses: {error}")


if __name__ == "__main__":
    main()
