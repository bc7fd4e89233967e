"""Builds the libraries of the workspace in the current folder, and finds what cargo compiled them from."""

import hashlib
import json
import os
import shlex
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]


@dataclass
class Library:
    """A compiled library of the workspace."""

    name: str
    is_published: bool
    metadata_file: Path
    # Of the metadata file, which covers the source and all dependencies.
    digest: str
    # What rustdoc needs to read the source as rustc did.
    arguments: list[str]
    variables: dict[str, str]


@dataclass
class Workspace:
    root: Path
    cache: Path
    libraries: list[Library]
    # The version of each third-party library, by the stem of its compiled file.
    versions: dict[str, str]


def cargo(*arguments: str) -> list[Json]:
    program = shlex.split(os.environ.get("CARGO", "cargo"))
    result = subprocess.run([*program, *arguments], stdout=subprocess.PIPE, check=False)
    if result.returncode != 0:
        sys.exit(f"api-check: cargo {arguments[0]} failed")
    return [json.loads(line) for line in result.stdout.splitlines() if line.startswith(b"{")]


def compiled_file(artifact: Json) -> Path:
    """The metadata of a library, or the shared object of a procedural macro."""
    files = [Path(name) for name in artifact["filenames"]]
    return next((file for file in files if file.suffix == ".rmeta"), files[0])


def linked_file(candidates: list[Json], dependent_metadata: bytes) -> Path:
    """Cargo compiles some packages again for build scripts. A dependent's metadata has the suffix of its copy."""
    files = sorted(map(compiled_file, candidates))
    return next((file for file in files if file.stem.rpartition("-")[2].encode() in dependent_metadata), files[0])


def package_variables(package: Json) -> dict[str, str]:
    manifest = Path(package["manifest_path"]).resolve()
    variables = {"CARGO_MANIFEST_PATH": str(manifest), "CARGO_MANIFEST_DIR": str(manifest.parent)}

    for key in ("name", "version", "description", "homepage", "repository", "license", "readme", "rust_version"):
        variables[f"CARGO_PKG_{key.upper()}"] = package[key] or ""
    variables["CARGO_PKG_AUTHORS"] = ":".join(package["authors"])

    numbers, _, prerelease = package["version"].partition("+")[0].partition("-")
    for key, part in zip(("MAJOR", "MINOR", "PATCH", "PRE"), [*numbers.split("."), prerelease], strict=True):
        variables[f"CARGO_PKG_VERSION_{key}"] = part
    return variables


def describe(package: Json, dependencies: list[Json], artifacts: dict[str, list[Json]], script: Json) -> Library:
    """`script` is the output of the package's build script, or empty."""
    # Of two copies, cargo links the requested one out of `deps`.
    artifact = min(artifacts[package["id"]], key=lambda copy: Path(copy["filenames"][0]).parent.name == "deps")
    target = artifact["target"]
    metadata_file = compiled_file(artifact)
    metadata = metadata_file.read_bytes()

    arguments = [
        str(Path(target["src_path"]).resolve()),
        f"--crate-name={target['name']}",
        f"--crate-type={target['crate_types'][0]}",
        f"--edition={target['edition']}",
        f"-Ldependency={metadata_file.parent}",
        *(f'--cfg=feature="{feature}"' for feature in artifact["features"]),
        *(f"--cfg={setting}" for setting in script.get("cfgs", [])),
    ]
    for dependency in dependencies:
        is_normal = any(kind["kind"] is None for kind in dependency["dep_kinds"])
        if is_normal and dependency["pkg"] in artifacts:
            file = linked_file(artifacts[dependency["pkg"]], metadata)
            arguments.append(f"--extern={dependency['name']}={file}")

    variables = {**package_variables(package), "CARGO_CRATE_NAME": target["name"]}
    if script:
        variables.update(script["env"], OUT_DIR=script["out_dir"])

    digest = hashlib.sha256(metadata).hexdigest()
    return Library(target["name"], package["publish"] != [], metadata_file, digest, arguments, variables)


def build() -> Workspace:
    artifacts: dict[str, list[Json]] = defaultdict(list)
    scripts: dict[str, Json] = defaultdict(dict)
    for message in cargo("build", "--workspace", "--lib", "--message-format=json-render-diagnostics"):
        if message["reason"] == "build-script-executed":
            scripts[message["package_id"]] = message
        elif message["reason"] == "compiler-artifact" and message["target"]["crate_types"] != ["bin"]:
            artifacts[message["package_id"]].append(message)

    host = subprocess.check_output(["rustc", "--print=host-tuple"], text=True).strip()
    (metadata,) = cargo("metadata", "--format-version=1", f"--filter-platform={host}")
    packages = {package["id"]: package for package in metadata["packages"]}
    dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}

    libraries = []
    versions = {}
    for key, copies in sorted(artifacts.items()):
        if key in metadata["workspace_members"]:
            libraries.append(describe(packages[key], dependencies[key], artifacts, scripts[key]))
        else:
            versions.update({compiled_file(copy).stem: packages[key]["version"] for copy in copies})

    cache = Path(metadata["target_directory"]) / "api"
    return Workspace(Path(metadata["workspace_root"]).resolve(), cache, libraries, versions)
