#!/usr/bin/env bash
# Prints the path of cargo-nextest, which runs the Rust tests. If it is not installed, it is fetched once from conda-forge
# into the cache folder, or else compiled.
set -euo pipefail

command -v cargo-nextest && exit 0
version=0.9.132
prefix=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")/nextest-$version
if [ ! -x "$prefix/bin/cargo-nextest" ]; then
  if installer=$(command -v micromamba || command -v mamba || command -v conda); then
    "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "cargo-nextest=$version" >&2
  else
    cargo install --locked --root "$prefix" "cargo-nextest@$version" >&2
  fi
fi
printf '%s\n' "$prefix/bin/cargo-nextest"
