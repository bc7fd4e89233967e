"""Writes a CycloneDX bill of materials with Syft.

Syft reads lock files that are reduced to what the product links, and an image's package database. It cannot see the
licences of crates or statically linked C libraries, so those are added to its output.
"""

from __future__ import annotations

import json
import re
import shutil
import tempfile
from pathlib import Path

from components import ROOT, Component, Json, LicenseError, read, run

SYFT_SETTINGS = {
    "check-for-app-update": False,
    "default-catalogers": ["rust-cargo-lock-cataloger", "javascript-lock-cataloger", "dpkg-db-cataloger"],
    "select-catalogers": ["-file"],
    "file": {"metadata": {"selection": "none"}},
}


def reduced_cargo_lock(crates: set[tuple[str, str]]) -> str:
    header, *entries = read(ROOT / "Cargo.lock").split("[[package]]")
    kept = [entry for entry in entries if tuple(re.findall(r'"(.*)"', entry)[:2]) in crates]
    return "[[package]]".join([header, *kept])


def scan(name: str, version: str, crates: set[tuple[str, str]], npm_lock: Json | None, image: Path | None) -> Json:
    with tempfile.TemporaryDirectory() as temporary:
        settings = Path(temporary, "syft.json")
        settings.write_text(json.dumps(SYFT_SETTINGS))

        folder = Path(temporary, "product")
        if image:
            shutil.copytree(image, folder, symlinks=True)
        folder.mkdir(exist_ok=True)
        (folder / "Cargo.lock").write_text(reduced_cargo_lock(crates))
        if npm_lock:
            (folder / "package-lock.json").write_text(json.dumps(npm_lock))

        syft = run("scripts/syft.sh").strip()
        options = [f"--config={settings}", f"--source-name={name}", f"--source-version={version}"]
        bom: Json = json.loads(run(syft, "scan", f"dir:{folder}", "--output=cyclonedx-json@1.6", *options))
    return bom


def complete(bom: Json, components: list[Component], own_license: str) -> None:
    """Adds what Syft cannot see, and fails if it has missed a crate or an npm package."""
    bom["metadata"]["component"].update(type="application", licenses=[{"expression": own_license}])

    scanned = {}
    for entry in bom["components"]:
        kind = re.split("[:/]", entry.get("purl", "pkg:"))[1]
        scanned[kind, entry["name"], entry["version"]] = entry
        # This remains only for Causeway's own crates.
        if kind == "cargo":
            entry["licenses"] = [{"expression": own_license}]

    for component in components:
        if component.kind == "generic":
            bom["components"].append(native_entry(component))
        elif entry := scanned.get((component.kind, component.name, component.version)):
            entry["licenses"] = [{"expression": component.license}]
        else:
            raise LicenseError(f"Syft did not report {component}: use the version in scripts/syft.sh")


def native_entry(component: Component) -> Json:
    purl = f"pkg:generic/{component.name}@{component.version}".rstrip("@")
    entry = {
        "bom-ref": purl,
        "type": "library",
        "name": component.name,
        "description": f"Linked statically. Source: {component.source}",
        "licenses": [{"expression": component.license}],
        "purl": purl,
    }
    if component.version:
        entry["version"] = component.version
        if component.cpe:
            entry["cpe"] = f"cpe:2.3:a:{component.cpe}:{component.version}:*:*:*:*:*:*:*"
    return entry
