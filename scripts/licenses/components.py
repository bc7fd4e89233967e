"""Finds the third-party code in Causeway's programs, and its licence texts: crates, the native libraries inside them,
the portal's npm packages, and the runtime libraries of the compilers.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from exceptions import BUNDLERS, NATIVE, WITHOUT_TEXT, Library

ROOT = Path(__file__).resolve().parents[2]
TEXTS = ROOT / "packaging/licenses"
STANDARD_TEXTS = {"Apache-2.0": ROOT / "LICENSE", "MIT": TEXTS / "MIT.txt"}
EXCEPTIONS = "scripts/licenses/exceptions.py"

LICENSE_FILE = re.compile(r"(third.party.)?((un)?licen[cs]e|copying|copyright|notice)", re.IGNORECASE)
SOURCE_SUFFIXES = (".rs", ".js", ".mjs", ".ts", ".map", ".json", ".yml", ".yaml", ".toml", ".py", ".sh", ".svg")
COPYRIGHT_LINE = re.compile(r"^[/*# ]*(Copyright (?:\(c\) |© )?\d{4}.*)", re.MULTILINE | re.IGNORECASE)
# The terms of every accepted licence have one of these phrases. A file that only names a licence has none.
TERMS = re.compile(
    r"permission is (hereby )?granted|permission to use|redistribution and use|terms and conditions for|public domain",
    re.IGNORECASE,
)

Json = dict[str, Any]


class LicenseError(Exception):
    """A component cannot be shipped. The message says what to do."""


@dataclass
class Component:
    kind: str  # its package URL's type: cargo, npm or generic
    name: str
    version: str  # empty if unknown
    license: str  # an SPDX expression
    source: str
    texts: dict[str, str]  # by file name
    cpe: str | None = None

    def __str__(self) -> str:
        return f"{self.name} {self.version}".strip()


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def read_license(path: Path) -> str:
    """Reads a licence file. Of a C header, only the comment with the terms is returned."""
    text = read(path)
    if path.suffix != ".h":
        return text

    comments: list[str] = re.findall(r"/\*.*?\*/", text, re.DOTALL)
    return next((comment for comment in comments if TERMS.search(comment)), "")


def has_terms(texts: dict[str, str]) -> bool:
    return any(TERMS.search(" ".join(text.split())) for text in texts.values())


def files_in(folder: Path, is_recursive: bool) -> Iterator[tuple[Path, str]]:
    """Yields the folder and the name of each file, in a fixed order. Nested npm packages are left out."""
    for parent, folders, names in os.walk(folder):
        folders[:] = sorted(name for name in folders if is_recursive and name != "node_modules")
        parent_path = Path(parent)
        yield from ((parent_path, name) for name in sorted(names))


def is_license_file(folder: Path, name: str) -> bool:
    is_named = bool(LICENSE_FILE.match(name)) or folder.name.lower().lstrip(".") == "licenses"
    return is_named and not name.endswith(SOURCE_SUFFIXES)


def is_vendored(file: str) -> bool:
    return "/" in file and not file.lower().lstrip(".").startswith("licenses/")


def package_texts(name: str, declared: str, authors: list[str], folder: Path) -> dict[str, str]:
    """Returns the licence and NOTICE files of a crate or npm package, also those of code that it vendors.

    The result is empty if the package's own terms are missing and no standard text is listed for it.
    """
    # A bundled library has its own entry. Its folder also holds the licences of tools that are not linked.
    files = list(files_in(folder, is_recursive=not NATIVE.get(name)))
    paths = [parent / file for parent, file in files if is_license_file(parent, file)]
    texts = {path.relative_to(folder).as_posix(): read(path) for path in paths}
    if has_terms({file: text for file, text in texts.items() if not is_vendored(file)}):
        return texts

    chosen = next((value for pattern, value in WITHOUT_TEXT.items() if fnmatchcase(name, pattern)), None)
    if chosen is None or chosen not in re.split(r" OR |/", declared):
        return {}

    sources = [parent / file for parent, file in files if file.endswith((".rs", ".js", ".md"))]
    copyrights = {line.strip().rstrip(".") for path in sources for line in COPYRIGHT_LINE.findall(read(path))}
    notice = [
        f"This package is published without a licence file. The standard text of {chosen} applies.",
        f"Authors: {', '.join(authors) or f'the contributors to {name}'}",
        *sorted(copyrights),
    ]
    return {**texts, "notice": "\n".join(notice), chosen: read(STANDARD_TEXTS[chosen])}


def linked_crates(roots: list[str], target: str, whole_workspace: bool) -> set[tuple[str, str]]:
    """Returns the names and versions of the roots and of all that they link.

    The selected packages decide the features, so they must be those of the build. `cargo metadata` cannot be used for
    this: it also enables the features that only tests ask for.
    """
    selection = ["--workspace"] if whole_workspace else [f"--package={root}" for root in roots]
    options = ["--edges=normal,no-proc-macro", "--prefix=depth", "--format= {p}", "--color=never"]
    tree = run("cargo", "tree", "--locked", f"--target={target}", *options, *selection)

    # The tree expands each crate only once, so rebuild the graph before walking it.
    dependencies: dict[tuple[str, str], set[tuple[str, str]]] = defaultdict(set)
    ancestors: list[tuple[str, str]] = []
    pending = []
    for depth, name, version in re.findall(r"^(\d+) (\S+) v(\S+)", tree, re.MULTILINE):
        del ancestors[int(depth) :]
        if ancestors:
            dependencies[ancestors[-1]].add((name, version))
        elif name in roots:
            pending.append((name, version))
        ancestors.append((name, version))

    linked = set()
    while pending:
        crate = pending.pop()
        linked.add(crate)
        pending.extend(dependencies.pop(crate, ()))
    return linked


def crate_components(package: Json) -> list[Component]:
    """Returns a crate of `cargo metadata`, followed by the native libraries inside it."""
    name = package["name"]
    version = package["version"]
    folder = Path(package["manifest_path"]).parent
    if package["links"] and name not in NATIVE:
        raise LicenseError(f"{name} {version} may link a native library: describe it under NATIVE in {EXCEPTIONS}")

    # Older crates write `MIT/Apache-2.0`.
    declared = re.sub(r" */ *", " OR ", package["license"] or "")
    texts = package_texts(name, declared, package["authors"], folder)
    crate = Component("cargo", name, version, declared, package["repository"] or f"the crate {name}", texts)
    return [crate, *(native_library(library, crate, folder) for library in NATIVE.get(name, []))]


def native_library(library: Library, crate: Component, folder: Path) -> Component:
    version_file, pattern = library.version
    problem = f"{library.name} has changed in {crate}: correct its entry in {EXCEPTIONS}"
    try:
        found = re.search(pattern, read(folder / version_file), re.DOTALL)
        texts = {name: read_license(folder / name) for name in library.license_files}
    except FileNotFoundError as error:
        raise LicenseError(f"{problem} ({error})") from error
    if not found:
        raise LicenseError(f"{problem} (no version in {version_file})")

    version = ".".join(part.lstrip("0") or "0" for part in found.groups())
    return Component("generic", library.name, version, library.license, f"the crate {crate}", texts, library.cpe)


def portal_lock() -> Json:
    """Returns the portal's lock file, reduced to the packages that the bundle can contain."""
    lock: Json = json.loads(read(ROOT / "portal/package-lock.json"))
    lock["packages"] = {
        path: {**entry, "dev": False}
        for path, entry in lock["packages"].items()
        if path and (not entry.get("dev") or path.split("node_modules/")[-1] in BUNDLERS)
    }
    return lock


def npm_components(lock: Json) -> list[Component]:
    # The Makefile installs the packages if they are missing or older than the lock file.
    run("env", "MAKEFLAGS=", "make", "--silent", "portal/node_modules/.package-lock.json")

    components = {}
    for path, entry in lock["packages"].items():
        folder = ROOT / "portal" / path
        manifest = json.loads(read(folder / "package.json"))
        name = manifest["name"]
        author = manifest.get("author")
        authors = [author["name"] if isinstance(author, dict) else author] if author else []

        declared = entry.get("license", "")
        texts = package_texts(name, declared, authors, folder)
        component = Component("npm", name, entry["version"], declared, f"the npm package {name}", texts)
        components[str(component)] = component
    return list(components.values())


def rust_documents() -> Path:
    folder = Path(run("rustc", "--print", "sysroot").strip(), "share/doc/rust")
    if not (folder / "COPYRIGHT-library.html").exists():
        raise LicenseError(f"{folder} lacks the standard library's licences: use a toolchain from rustup")
    return folder


def runtime_components(target: str, glibc_version: str) -> list[Component]:
    """Returns what the compilers link into the programs. Shared libraries of the user's system are not shipped."""

    def texts(*names: str, folder: Path = TEXTS) -> dict[str, str]:
        return {name: read(folder / name) for name in names}

    rust = Component(
        "generic",
        "rust-std",
        run("rustc", "--version").split()[1],
        "(MIT OR Apache-2.0) AND Unicode-3.0",
        "https://github.com/rust-lang/rust; the notices of its parts are in LICENSE-RUST-LIBRARY.html",
        texts("Apache-2.0.txt", "MIT.txt", "Unicode-3.0.txt", folder=rust_documents() / "licenses"),
    )
    if "apple" in target:
        return [rust]

    gcc = Component(
        "generic",
        "gcc-runtime",
        "",
        "GPL-3.0-or-later WITH GCC-exception-3.1",
        "https://gcc.gnu.org (the start-up files, libgcc and, with RocksDB, libstdc++)",
        texts("GPL-3.0.txt", "GCC-exception-3.1.txt"),
    )
    if "windows" in target:
        notices = texts("mingw-w64-notices.txt")
        return [rust, gcc, Component("generic", "mingw-w64", "", "ZPL-2.1", "https://www.mingw-w64.org", notices)]

    glibc = Component(
        "generic",
        "glibc",
        glibc_version,
        "LGPL-2.1-or-later",
        "https://www.gnu.org/software/libc (linked statically into causeway-runner; elsewhere only its start-up files)",
        texts("LGPL-2.1.txt", "glibc-notices.txt"),
        "gnu:glibc",
    )
    return [rust, gcc, glibc]


def require_texts(components: list[Component]) -> None:
    missing = [
        f"  {component} ({component.license or 'declares no licence'})"
        for component in components
        if not component.license or not has_terms(component.texts)
    ]
    if missing:
        advice = f"Check each one's licence at its source, then list it under WITHOUT_TEXT in {EXCEPTIONS}."
        raise LicenseError("\n".join(["these linked packages have no licence text:", *missing, advice]))
