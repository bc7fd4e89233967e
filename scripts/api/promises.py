"""Writes each thing that a program can rely on as one line, `PATH: FACT`, with the names of types in backticks.

Recorded listings are compared with these lines, so a line's wording can never change. Add a line for a new fact.
"""

import re
from collections.abc import Iterator
from typing import Any

from items import Api, Crate, Item
from workspace import Json

# Implemented by the compiler, and not promised.
UNPROMISED_TRAITS = {"Freeze", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone"}
# Keys of rustdoc's JSON that add nothing to the text of a type.
WRAPPERS = {"resolved_path", "primitive", "generic", "type", "angle_bracketed", "args", "trait_bound", "trait"}
# The field that holds the default of each kind of trait item.
DEFAULTS = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}


def shape_and_fields(item: Item) -> tuple[str, list[Item | None]]:
    """Describes a struct or variant. A private field is None."""
    kind = item.inner["kind"]
    if isinstance(kind, str):
        return "unit", []
    if "tuple" in kind:
        return "tuple", [item.crate.items.get(key) for key in kind["tuple"]]

    (body,) = kind.values()
    keys = body["fields"] + [None] * body["has_stripped_fields"]
    return "braced", [item.crate.items.get(key) for key in keys]


def representation(item: Item) -> Json:
    return next((one["repr"] for one in item.attributes if isinstance(one, dict) and "repr" in one), {})


def closed_set(what: str, members: list[Item]) -> str:
    """Adding a member to such a set breaks literals, matches or implementations."""
    return f": has exactly the {what} {' '.join(sorted(member.name for member in members))}"


def replace_self(text: str, owner: str) -> str:
    return re.sub(r"\bSelf\b", lambda _: owner, text)


class Writer:
    """Describes items of one crate. Each line lacks the item's path, so it begins with `: ` or `::member`."""

    def __init__(self, api: Api, crate: Crate) -> None:
        self.api = api
        self.crate = crate

    def text(self, node: Any) -> str:
        """A type or bound."""
        if isinstance(node, list):
            return ", ".join(map(self.text, node))
        if not isinstance(node, dict):
            return str(node)

        if "path" in node and "id" in node:
            name = self.api.name(self.crate, node["id"], node["path"])
            arguments = self.text(node["args"] or [])
            return f"`{name}`<{arguments}>" if arguments else f"`{name}`"

        parts = ((key, self.text(value)) for key, value in node.items() if value and value != "none")
        return " ".join(text if key in WRAPPERS else f"{key}({text})" for key, text in parts)

    def bounds(self, generics: Json) -> str:
        """The conditions of an `impl`, regardless of their order and of whether they follow `where`."""
        bounds: set[str] = set()
        for parameter in generics["params"]:
            ((_, inner),) = parameter["kind"].items()
            inline = inner.get("bounds", []) + inner.get("outlives", [])
            bounds.update(f"{parameter['name']}: {self.text(bound)}" for bound in inline)

        for predicate in generics["where_predicates"]:
            if inner := predicate.get("bound_predicate"):
                bounds.update(f"{self.text(inner['type'])}: {self.text(bound)}" for bound in inner["bounds"])
            else:
                bounds.add(self.text(predicate))

        # A move changes a canonical path, and must not change the order.
        ordered = sorted(bounds, key=lambda bound: (re.sub(r"[\w@.?]+::", "", bound), bound))
        return ", ".join(ordered) or "nothing"

    def item(self, item: Item, owner: str = "Self") -> Iterator[str]:
        """`owner` is the type that `Self` stands for."""
        match item.kind:
            case "function":
                yield from self.function(item.inner, owner)
            case "struct_field":
                yield f": {self.text(item.inner)}"
            case "struct" | "variant":
                yield from self.fields(item)
            case "union":
                yield from self.members(item.children("fields"))
            case "enum":
                yield from self.variants(item)
            case "trait":
                yield from self.trait(item)
            case _:
                yield from self.plain_item(item)

        if item.kind in ("struct", "union", "enum", "trait"):
            yield f": {item.kind} {self.text(item.inner['generics'])}"
            # Two paths of one type must not become two types.
            yield f": is `{self.api.canonical[item]}`"
            for block in self.api.trait_impls[item]:
                yield from Writer(self.api, block.crate).trait_impl(block)

        if layout := representation(item):
            yield f": has the representation {self.text(layout)}"
        for block, member in item.inherent_members():
            yield from self.inherent_member(block.inner, member)

    def plain_item(self, item: Item) -> Iterator[str]:
        inner = item.inner if isinstance(item.inner, dict) else {}
        yield f": {item.kind} {self.text(inner.get('type', ''))}"

        match item.kind:
            case "use":
                yield f": is `{self.api.name(self.crate, inner['id'], inner['source'])}`"
            case "static":
                yield ": is mutable" if inner["is_mutable"] else ": is immutable"
            case "type_alias" | "assoc_type":
                yield f": has the generics <{self.text(inner['generics'])}>"
        if item.kind == "assoc_type":
            yield f": is bounded by {self.text(inner['bounds']) or 'nothing'}"

    def function(self, function: Json, owner: str) -> Iterator[str]:
        header = function["header"]
        parameters = function["sig"]["inputs"]
        inputs = self.text([type_ for _, type_ in parameters])
        output = self.text(function["sig"]["output"] or "()")

        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if header[f"is_{word}"])
        if header["abi"] != "Rust":
            qualifiers += f"extern {self.text(header['abi'])} "
        yield replace_self(f": {qualifiers}fn<{self.text(function['generics'])}>({inputs}) -> {output}", owner)

        if header["is_const"]:
            yield ": is const"
        if parameters and parameters[0][0] == "self":
            yield ": takes self"
        elif parameters and "Self" in inputs and owner == "Self":
            yield ": takes no self"  # a trait's implementations must agree

    def members(self, members: list[Item]) -> Iterator[str]:
        for member in members:
            if not member.is_hidden:
                yield f"::{member.name}: exists"
                yield from (f"::{member.name}{line}" for line in self.item(member))

    def fields(self, item: Item) -> Iterator[str]:
        shape, fields = shape_and_fields(item)
        public = [field for field in fields if field and not field.is_hidden]
        yield from self.members(public)

        if item.is_exhaustive and len(public) == len(fields):
            yield closed_set("fields", public)
            yield f": has the {shape} shape"

    def variants(self, enum: Item) -> Iterator[str]:
        variants = enum.children("variants")
        yield from self.members(variants)
        if enum.is_exhaustive:
            yield closed_set("variants", variants)

        can_be_cast = all(variant.is_exhaustive and not shape_and_fields(variant)[1] for variant in variants)
        if can_be_cast:
            yield ": can be cast to an integer"
        if can_be_cast or representation(enum):
            value = -1
            for variant in variants:
                explicit = variant.inner["discriminant"]
                value = int(explicit["value"]) if explicit else value + 1
                if not variant.is_hidden:
                    yield f"::{variant.name}: has the discriminant {value}"

    def trait(self, trait: Item) -> Iterator[str]:
        members = trait.children("items")
        yield from self.members(members)
        yield closed_set("required items", [one for one in members if not one.inner[DEFAULTS[one.kind]]])

        yield f": extends {self.text(trait.inner['bounds'])}"
        yield ": is unsafe" if trait.inner["is_unsafe"] else ": is safe"
        if trait.inner["is_dyn_compatible"]:
            yield ": is dyn compatible"

    def inherent_member(self, block: Json, member: Item) -> Iterator[str]:
        owner = self.text(block["for"])
        yield from (f"::{member.name}{line}" for line in self.item(member, owner))
        if "<" in owner:
            yield f"::{member.name}: belongs to {owner} and requires {self.bounds(block['generics'])}"

    def trait_impl(self, block: Item) -> Iterator[str]:
        inner = block.inner
        if block.is_hidden or inner["is_negative"] or inner["trait"]["path"] in UNPROMISED_TRAITS:
            return

        owner = self.text(inner["for"])
        heading = f": impl {self.text(inner['trait'])} for {owner}"
        yield heading
        if inner["generics"]["params"]:
            yield f"{heading} requires {self.bounds(inner['generics'])}"

        # The trait determines the types of the other members.
        for member in block.children("items"):
            if member.kind == "assoc_type":
                yield f"{heading} has {member.name} = {replace_self(self.text(member.inner['type']), owner)}"


def declared_promises(api: Api) -> set[str]:
    lines = {item: list(Writer(api, item.crate).item(item)) for item in api.canonical}
    return {f"{path}{line}".strip() for path, item in api.exports for line in lines[item]}
