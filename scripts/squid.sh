#!/usr/bin/env bash
# Prints the folder with the Squid that the tests start, and fetches it on first use. Debian's packages are unpacked into
# the cache folder, because installing them would start a proxy that listens on every address.
set -euo pipefail

cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
folder=$cache/squid
if [ ! -x "$folder/squid" ]; then
  mkdir -p "$cache"
  draft=$(mktemp -d "$cache/squid.XXXXXX"); trap 'rm -rf "$draft"' EXIT
  # Squid, and those of its libraries that this machine lacks.
  mapfile -t libraries < <(apt-get install --simulate --no-install-recommends squid | awk '$1 == "Inst" && $2 ~ /^lib/ && $2 !~ /perl/ { print $2 }')
  (cd "$draft" && apt-get download -qq squid "${libraries[@]}") >"$draft/log" 2>&1 \
    || { cat "$draft/log" >&2; echo "cannot download squid; run apt-get update" >&2; exit 1; }
  for package in "$draft"/*.deb; do dpkg-deb --extract "$package" "$draft/root"; done

  mkdir "$draft/squid"
  cp "$draft/root/usr/sbin/squid" "$draft/squid/program"
  cp "$draft/root/usr/lib/squid/basic_ncsa_auth" "$draft/squid"
  find "$draft/root" -name 'lib*.so.*' -exec cp -P -t "$draft/squid" {} +
  cat >"$draft/squid/squid" <<'END'
#!/bin/sh
LD_LIBRARY_PATH=${0%/*} exec "${0%/*}/program" "$@"
END
  chmod +x "$draft/squid/squid"
  # A concurrent call may have finished first.
  mv -T "$draft/squid" "$folder" || [ -x "$folder/squid" ]
fi
printf '%s\n' "$folder"
