#!/usr/bin/env bash
# Usage: rustc.sh RUSTC ARGUMENTS...   Compiles one of the workspace's crates for scripts/cargo.py.
#
# In the default profile, clippy compiles the programs and the test programs, which contain each library's source. Linting
# then needs no compiler pass of its own: cargo stores the warnings, and `make check` reads them.
set -euo pipefail

[[ " $* " == *" --out-dir ${CARGO_TARGET_DIR:-}/debug/"* ]] || exec "$@"

# Writing an incremental cache adds a fifth to a crate's time, and most crates are never edited. So a crate gets its cache
# when it is compiled again, which the dependency file of its first build shows.
[[ " $* " =~ " --out-dir "([^ ]+) ]] || exec "$@"
if ! compgen -G "${BASH_REMATCH[1]}/*.d" >/dev/null; then
  arguments=()
  for argument in "$@"; do
    # The option's `-C` is already in the list.
    if [[ $argument == incremental=* ]]; then unset 'arguments[-1]'; else arguments+=("$argument"); fi
  done
  set -- "${arguments[@]}"
fi

# LTO within a crate costs the build more time than it saves the tests. Cargo.toml says why it is not turned off there.
set -- "$@" -C lto=off
[[ " $* " != *" --crate-type lib "* ]] || exec "$@"

# A crate's own test program runs once, so optimising it costs more than it saves. The demonstration job's tests
# are numeric kernels, which take two minutes unoptimised.
[[ " $* " != *" --test "* || ${CARGO_PKG_NAME:-} == node-demo ]] || set -- "$@" -C opt-level=0 -C codegen-units=256

# A program at a fixed address starts without relocating itself, which the tests would pay for thousands of times.
exec clippy-driver "$@" -C relocation-model=dynamic-no-pic
