#!/usr/bin/env bash
# Fetches helm and kubectl once from conda-forge, with micromamba, mamba or conda, and prints their folder.
set -euo pipefail
packages=(kubernetes-helm=4.2.0 kubernetes-client=1.34.3)
prefix=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")/helm-$(sha256sum <<<"${packages[*]}" | cut -c1-16)
if [ ! -e "$prefix/complete" ]; then
  installer=$(command -v micromamba || command -v mamba || command -v conda) \
    || { echo "helm: install micromamba, mamba or conda to have helm and kubectl fetched" >&2; exit 1; }
  rm -rf "$prefix"
  "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}" >&2
  touch "$prefix/complete"
fi
echo "$prefix/bin"
