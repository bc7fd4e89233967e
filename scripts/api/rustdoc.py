"""Runs rustdoc on compiled libraries, for its lints and its JSON. `cargo doc` would check all dependencies again."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from workspace import Library, Workspace

# Hidden items are included because another crate may re-export them.
FLAGS = ["-Dwarnings", "-Zunstable-options", "--output-format=json", "--document-hidden-items"]


def document(workspace: Workspace, library: Library) -> Path | None:
    """Returns the JSON file, or None if rustdoc failed. Only a success is cached."""
    output = workspace.cache / f"{library.name}.json"
    stamp = output.with_suffix(".stamp")
    inputs = " ".join([library.digest, *FLAGS])
    if output.exists() and stamp.exists() and stamp.read_text() == inputs:
        return output

    stamp.unlink(missing_ok=True)
    command = ["rustdoc", *FLAGS, *library.arguments, f"--out-dir={workspace.cache}"]
    # The JSON output is unstable. Macros that look for their crate's name run $CARGO, which must not be a wrapper.
    variables = {**os.environ, **library.variables, "RUSTC_BOOTSTRAP": "1", "CARGO": "cargo"}
    result = subprocess.run(command, cwd=workspace.root, env=variables, text=True, capture_output=True, check=False)
    sys.stderr.write(result.stderr)
    if result.returncode != 0:
        return None

    stamp.write_text(inputs)
    return output


def document_all(workspace: Workspace) -> dict[str, Path]:
    """Lints every library, and returns the JSON files by crate name."""
    workspace.cache.mkdir(exist_ok=True)
    largest_first = sorted(workspace.libraries, key=lambda library: -library.metadata_file.stat().st_size)
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        outputs = list(zip(largest_first, pool.map(partial(document, workspace), largest_first), strict=True))

    if failed := [library.name for library, output in outputs if not output]:
        sys.exit(f"api-check: rustdoc failed for {', '.join(failed)}")
    return {library.name: output for library, output in outputs if output}
