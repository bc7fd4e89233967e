"""Asks rustc which futures and other `impl Trait` results are `Send`, because rustdoc does not show it.

One generated crate calls each such function on a line of its own, and a line without an error is a promise. `String`
stands in for a function's type parameters. If it does not fit, or the owner has type parameters, nothing is promised.
"""

import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator

from items import Api, Item
from workspace import Json, Workspace

HELPERS = "fn any<T>() -> T { loop {} } fn send(_: impl Send) {}"
# If rustc accepts this, it stopped before it checked the calls.
NOT_SEND = "std::rc::Rc::new(0)"
# A library is missing or was rebuilt meanwhile. rustc reports only its first use, and the others would look accepted.
LOAD_ERRORS = {"E0460", "E0463", "E0464", "E0786"}


def has_opaque_result(item: Item) -> bool:
    if item.kind != "function":
        return False
    return item.inner["header"]["is_async"] or '"impl_trait":' in json.dumps(item.inner["sig"]["output"])


def argument(type_: Json) -> str:
    if "impl_trait" in type_:
        return "any::<String>()"
    if "impl_trait" in type_.get("borrowed_ref", {}).get("type", {}):
        return "any::<&mut String>()"
    return "any()"


def call(path: str, function: Json) -> str:
    kinds = [parameter["kind"] for parameter in function["generics"]["params"]]
    types = ", ".join("String" for kind in kinds if "type" in kind and not kind["type"]["is_synthetic"])
    arguments = ", ".join(argument(type_) for _, type_ in function["sig"]["inputs"])
    return f"{path.replace('::', '::r#')}::<{types}>({arguments})"


def calls(api: Api) -> Iterator[tuple[str, str]]:
    """Each public path of a function to probe, with an expression that is the same for all its paths."""
    for path, item in api.exports:
        if has_opaque_result(item):
            yield path, call(api.canonical[item], item.inner)

        for _, member in item.inherent_members():
            if has_opaque_result(member):
                yield f"{path}::{member.name}", call(f"{api.canonical[item]}::{member.name}", member.inner)


def rejected_lines(workspace: Workspace, source: str) -> set[int]:
    command = ["rustc", "-", "--crate-type=lib", "--edition=2024", "--emit=metadata", "--error-format=json"]
    command += ["-Awarnings", f"--out-dir={workspace.cache}"]
    command += {f"-Ldependency={library.metadata_file.parent}" for library in workspace.libraries}
    command += [f"--extern={library.name}={library.metadata_file}" for library in workspace.libraries]
    result = subprocess.run(command, input=source, text=True, capture_output=True, check=False)

    messages = [json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")]
    spans = (span for message in messages for span in message["spans"])
    lines = {span["line_start"] for span in spans if span["is_primary"] and span["file_name"] == "<anon>"}
    codes = {message["code"]["code"] for message in messages if message["code"]}
    if result.returncode != 1 or 1 not in lines or codes & LOAD_ERRORS:
        sys.exit(f"{result.stderr}api-check: rustc did not check the Send probe")
    return lines


def accepted(workspace: Workspace, expressions: list[str]) -> list[str]:
    """The expressions whose values are `Send`. The result is cached until a published library changes."""
    numbered = list(enumerate([NOT_SEND, *expressions], start=1))
    probes = [f"unsafe fn probe_{number}() {{ send({expression}) }}" for number, expression in numbered]
    source = "\n".join([*probes, HELPERS])

    record = workspace.cache / "send-probe.json"
    inputs = [source, *(library.digest for library in workspace.libraries if library.is_published)]
    result = json.loads(record.read_bytes()) if record.exists() else {}
    if result.get("inputs") != inputs:
        result = {"inputs": inputs, "rejected": sorted(rejected_lines(workspace, source))}
        draft = record.with_suffix(".draft")
        draft.write_text(json.dumps(result))
        draft.replace(record)

    return [expression for number, expression in numbered if number not in result["rejected"]]


def send_promises(workspace: Workspace, api: Api) -> set[str]:
    paths = defaultdict(list)
    for path, expression in calls(api):
        paths[expression].append(path)

    sendable = accepted(workspace, sorted(paths))
    return {f"{path}: returns a Send value" for expression in sendable for path in paths[expression]}
