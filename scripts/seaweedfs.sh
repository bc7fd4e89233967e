#!/usr/bin/env bash
# Provides SeaweedFS, the S3 server that the tests run against, and prints the path of its program.
#
# The program is fetched once from conda-forge into the cache folder, with micromamba, mamba or conda and without root.
#
#   CAUSEWAY_WEED=PROGRAM   use this `weed` instead
#   CAUSEWAY_CACHE=DIR      the cache folder (default: ~/.cache/causeway)
set -euo pipefail

die() { printf '%s\n' "seaweedfs: $*" >&2; exit 1; }

version=4.18
if [ -n "${CAUSEWAY_WEED:-}" ]; then
  command -v "$CAUSEWAY_WEED" || die "CAUSEWAY_WEED is '$CAUSEWAY_WEED', which is not a program"
  exit
fi
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
program=$cache/weed-$version

if [ ! -x "$program" ]; then
  installer=$(command -v micromamba || command -v mamba || command -v conda) \
    || die "the tests of object storage need SeaweedFS. Install micromamba, mamba or conda to have it fetched, or" \
      "download a release from https://github.com/seaweedfs/seaweedfs and set CAUSEWAY_WEED to its 'weed'."
  mkdir -p "$cache"
  staging=$(mktemp -d "$cache/seaweedfs-staging.XXXXXX")
  trap 'rm -rf "$staging"' EXIT
  echo "seaweedfs: fetching $version from conda-forge" >&2
  timeout 600 "$installer" create --yes --quiet --prefix "$staging/conda" --override-channels --channel conda-forge \
    "seaweedfs=$version" >&2 || die "conda-forge has no $version for this machine, or cannot be reached"
  cp "$staging/conda/bin/weed" "$staging/weed"
  mv "$staging/weed" "$program"
fi
echo "$program"
