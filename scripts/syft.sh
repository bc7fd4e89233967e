#!/usr/bin/env bash
# Prints the path of Syft, which writes the bills of materials. If it is not installed, it is fetched once from conda-forge
# into the cache folder. scripts/wheel.sh also needs this on macOS, which has no `realpath -m`.
set -euo pipefail

command -v syft && exit 0
version=1.44.0
cache=${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}
prefix=$(mkdir -p "$cache" && cd "$cache" && pwd)/syft-$version
if [ ! -x "$prefix/bin/syft" ]; then
  installer=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "syft is missing: put it in PATH (version $version), or install micromamba, mamba or conda to fetch it" >&2
    exit 1
  }
  "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "syft=$version" >&2
fi
printf '%s\n' "$prefix/bin/syft"
