#!/usr/bin/env bash
# Prints the path of the nginx that the tests start, and fetches it on first use, as registry.sh does and for its reason.
set -euo pipefail

command -v nginx && exit 0
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
program=$cache/nginx
if [ ! -x "$program" ]; then
  mkdir -p "$cache"
  draft=$(mktemp -d "$cache/nginx.XXXXXX"); trap 'rm -rf "$draft"' EXIT
  (cd "$draft" && apt-get download -qq nginx) >"$draft/log" 2>&1 \
    || { cat "$draft/log" >&2; echo "cannot download nginx; run apt-get update, or put it in PATH" >&2; exit 1; }
  dpkg-deb --extract "$draft"/nginx_*.deb "$draft"
  mv "$draft/usr/sbin/nginx" "$program"
fi
printf '%s\n' "$program"
