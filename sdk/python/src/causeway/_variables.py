"""Replaces `$NAME` and `${NAME}` in a document's local sources. The node does so in all other paths."""

import re
from collections.abc import Mapping
from pathlib import PurePosixPath

from .errors import CausewayError
from .models import Json

INPUTS_MAX = 1000
REMOTE = ("s3://", "https://", "http://", "task:", "data:", "hf://", "modelscope://")
INDEX = "CAUSEWAY_ARRAY_INDEX"
REFERENCE = re.compile(rf"\$(?:\{{(\w+)}}|({INDEX}|\w+))", re.ASCII)


def _expand(text: str, values: Mapping[str, object]) -> str:
    return REFERENCE.sub(lambda found: str(values.get(found[1] or found[2], found[0])), text)


def _indices(text: str, source: str) -> list[int]:
    """Parses indices such as `0-9:2,20`."""
    indices: set[int] = set()
    for first, last, step in re.findall(r"(\d+)(?:-(\d+))?(?::(\d+))?", text.partition("%")[0].replace(" ", "")):
        indices.update(range(int(first), int(last or first) + 1, int(step or 1) or 1)[: INPUTS_MAX + 1])
        if len(indices) > INPUTS_MAX:
            advice = "send the whole folder, or use an s3:// URL"
            raise CausewayError(f"{source!r} makes more than {INPUTS_MAX} inputs, one for each element: {advice}")
    return sorted(indices)


def expand_sources(document: Json) -> Json:
    """A source with the index becomes one input for each element, below `element_inputs`."""
    env, array, entries = document.get("env", {}), document.get("array"), document.get("inputs", [])
    expanded: Json = {**document, "inputs": [], "workdir": _expand(document.get("workdir", ""), env)}

    def has_index(source: str) -> bool:
        return bool(array) and not source.startswith(REMOTE) and _expand(source, {INDEX: 0}) != source

    if has_index(expanded["workdir"]):
        entries = [{"path": ".", "from": expanded.pop("workdir")}, *entries]
    for entry in entries:
        if not entry.get("from") or entry["from"].startswith(REMOTE):
            expanded["inputs"].append(entry)
        elif not has_index(source := _expand(entry["from"], env)):
            expanded["inputs"].append({**entry, "from": source})
        else:
            folder = expanded.setdefault("element_inputs", ".elements")
            for index in _indices(str(array["indices"] if isinstance(array, dict) else array), source):
                path = PurePosixPath(f"{folder}/{index}/{_expand(entry['path'], {INDEX: index})}")
                expanded["inputs"].append({**entry, "path": str(path), "from": _expand(source, {INDEX: index})})
    return expanded
