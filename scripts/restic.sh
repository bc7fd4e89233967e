#!/usr/bin/env bash
# Provides restic, which `bench checkpoint` is compared with, and prints the path of its program.
#
# The program is fetched once from conda-forge into the cache folder, with micromamba, mamba or conda and without root.
#
#   CAUSEWAY_RESTIC=PROGRAM   use this restic instead
#   CAUSEWAY_CACHE=DIR        the cache folder (default: ~/.cache/causeway)
set -euo pipefail

die() { printf '%s\n' "restic: $*" >&2; exit 1; }

version=0.18.1
if [ -n "${CAUSEWAY_RESTIC:-}" ]; then
  command -v "$CAUSEWAY_RESTIC" || die "CAUSEWAY_RESTIC is '$CAUSEWAY_RESTIC', which is not a program"
  exit
fi
prefix=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")/restic-$version

if [ ! -x "$prefix/bin/restic" ]; then
  installer=$(command -v micromamba || command -v mamba || command -v conda) \
    || die "install micromamba, mamba or conda to have it fetched, or set CAUSEWAY_RESTIC"
  echo "restic: fetching $version from conda-forge" >&2
  timeout 600 "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
    "restic=$version" >&2 || die "conda-forge has no $version for this machine, or cannot be reached"
fi
echo "$prefix/bin/restic"
