#!/usr/bin/env bash
# Prints the path of the image registry that the tests start, and fetches it on first use. Debian's package is unpacked
# into the cache folder, because installing it would start a service that listens on every address.
set -euo pipefail

command -v docker-registry && exit 0
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
program=$cache/docker-registry
if [ ! -x "$program" ]; then
  mkdir -p "$cache"
  draft=$(mktemp -d "$cache/registry.XXXXXX"); trap 'rm -rf "$draft"' EXIT
  (cd "$draft" && apt-get download -qq docker-registry) >"$draft/log" 2>&1 \
    || { cat "$draft/log" >&2; echo "cannot download docker-registry; run apt-get update, or put it in PATH" >&2; exit 1; }
  dpkg-deb --extract "$draft"/docker-registry_*.deb "$draft"
  mv "$draft/usr/bin/docker-registry" "$program"
fi
printf '%s\n' "$program"
