#!/usr/bin/env bash
# Usage: rustc.sh RUSTC ARGUMENTS...   Compiles one of the workspace's crates for scripts/cargo.py.
#
# In the default profile, clippy compiles the programs and the test programs, which contain each library's source. Linting
# then needs no compiler pass of its own: cargo stores the warnings, and `make check` reads them.
set -euo pipefail

[[ " $* " == *" --out-dir ${CARGO_TARGET_DIR:-}/debug/"* && " $* " != *" --crate-type lib "* ]] || exec "$@"
[[ " $* " != *" --crate-type proc-macro "* ]] || exec clippy-driver "$@"

# A program at a fixed address starts without relocating itself, which the tests would pay for thousands of times.
exec clippy-driver "$@" -C relocation-model=dynamic-no-pic
