"""Joins the rustdoc JSON of all libraries: which paths are public, and which definition each of them leads to."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from workspace import Json, Workspace

# The other kinds of items are in the namespace of types.
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}


class Crate:
    """The rustdoc JSON of one library."""

    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_bytes())
        self.paths: Json = document["paths"]
        self.dependency_files = {int(key): Path(one["path"]).stem for key, one in document["external_crates"].items()}

        self.items: dict[int, Item] = {}
        for item in document["index"].values():
            ((kind, inner),) = item["inner"].items()
            # An instance of a blanket implementation follows from the other implementations.
            if not (kind == "impl" and inner["blanket_impl"]):
                self.items[item["id"]] = Item(self, item["name"], kind, inner, item["attrs"])

        self.root = self.items[document["root"]]


@dataclass(eq=False)
class Item:
    crate: Crate
    name: str
    kind: str
    inner: Any
    attributes: list[Any]

    @property
    def is_hidden(self) -> bool:
        return {"other": "#[doc(hidden)]"} in self.attributes

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.attributes

    def children(self, field: str) -> list["Item"]:
        return [self.crate.items[key] for key in self.inner[field] if key in self.crate.items]

    def inherent_members(self) -> Iterator[tuple["Item", "Item"]]:
        """A type's public methods and constants, each after its `impl` block."""
        if self.kind not in ("struct", "union", "enum"):
            return

        for block in self.children("impls"):
            if block.inner["trait"] is None and not block.is_hidden:
                yield from ((block, member) for member in block.children("items") if not member.is_hidden)


def compatible_version(version: str) -> str:
    """The part of a version that compatible releases share: 2 for 2.1.0, and 0.8 for 0.8.4."""
    leading = re.match(r"(0\.)*\d+", version)
    return leading[0] if leading else version


def mentioned_ids(node: Any) -> Iterator[int]:
    if isinstance(node, dict):
        if "id" in node:
            yield node["id"]
        node = list(node.values())

    if isinstance(node, list):
        for child in node:
            yield from mentioned_ids(child)


class Api:
    """The public items of the published libraries, wherever they are defined."""

    def __init__(self, workspace: Workspace, files: dict[str, Path]) -> None:
        crates = {name: Crate(file) for name, file in files.items()}
        self.versions = workspace.versions
        self.definitions = {
            (*summary["path"], summary["kind"]): crate.items[int(key)]
            for crate in crates.values()
            for key, summary in crate.paths.items()
            if summary["crate_id"] == 0 and int(key) in crate.items
        }

        self.exports: list[tuple[str, Item]] = []
        for library in workspace.libraries:
            root = crates[library.name].root
            if library.is_published and not root.is_hidden:
                self.exports.extend(self.walk(library.name, [root]))

        # An item's canonical path is its shortest public one.
        self.canonical: dict[Item, str] = {}
        for path, item in sorted(self.exports, key=lambda export: (len(export[0]), export[0])):
            self.canonical.setdefault(item, path)
        self.types = {path: item for path, item in self.exports if item.kind not in NAMESPACES}

        # A type that moves to another crate may leave some of its implementations behind.
        self.trait_impls: dict[Item, set[Item]] = defaultdict(set)
        for crate in crates.values():
            for block in crate.items.values():
                if block.kind == "impl" and block.inner["trait"]:
                    self.index_trait_impl(block)

    def index_trait_impl(self, block: Item) -> None:
        for key in mentioned_ids([block.inner["trait"], block.inner["for"]]):
            if item := self.resolve(block.crate, key):
                self.trait_impls[item].add(block)

    def resolve(self, crate: Crate, key: int) -> Item | None:
        """The definition that `crate` refers to by `key`, unless it is outside the workspace."""
        summary = crate.paths.get(str(key))
        if not summary or summary["crate_id"] == 0:
            return crate.items.get(key)
        if crate.dependency_files[summary["crate_id"]] in self.versions:
            return None
        return self.definitions.get((*summary["path"], summary["kind"]))

    def name(self, crate: Crate, key: int, spelling: str) -> str:
        """The canonical path of our own item, or `?::Name` if it has none. Other items have a version in their path."""
        if item := self.resolve(crate, key):
            return self.canonical.get(item, f"?::{item.name}")

        summary = crate.paths.get(str(key))
        if not summary or summary["crate_id"] == 0:
            return f"?::{spelling.rpartition('::')[2]}"

        origin, *rest = summary["path"]
        if version := self.versions.get(crate.dependency_files[summary["crate_id"]]):
            origin = f"{origin}@{compatible_version(version)}"
        elif origin in ("core", "alloc"):
            origin = "std"  # Rust's releases move items between the three
        return "::".join([origin, *rest])

    def scope(self, module: Item, importers: list[Item]) -> dict[tuple[str, str], Item]:
        """The contents of a module or enum, by name and namespace. `importers` import all of it, and end cycles."""
        named = {}
        from_globs = {}
        for item in module.children("variants" if module.kind == "enum" else "items"):
            if item.kind != "use":
                named[item.name, NAMESPACES.get(item.kind, "type")] = item
                continue

            target = self.resolve(item.crate, item.inner["id"]) or item
            if not item.inner["is_glob"]:
                named[item.inner["name"], NAMESPACES.get(target.kind, "type")] = item if item.is_hidden else target
            elif target is item:
                named["*", item.inner["source"]] = item
            elif not item.is_hidden and target not in importers:
                from_globs.update(self.scope(target, [*importers, module]))

        return from_globs | named

    def walk(self, path: str, modules: list[Item]) -> Iterator[tuple[str, Item]]:
        """Everything that can be named below `path`, which leads through `modules`."""
        for (name, _), item in self.scope(modules[-1], []).items():
            if item.is_hidden:
                continue

            yield f"{path}::{name}", item
            if item.kind == "module" and item not in modules:
                yield from self.walk(f"{path}::{name}", [*modules, item])
