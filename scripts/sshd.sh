#!/usr/bin/env bash
# Prints the folder below which the tests find OpenSSH's server, and fetches it on first use. Installing the package would
# start a server on this machine.
set -euo pipefail

[ -x /usr/sbin/sshd ] && { echo /; exit 0; }
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
root=$cache/openssh-server
if [ ! -x "$root/usr/sbin/sshd" ]; then
  mkdir -p "$cache"
  draft=$(mktemp -d "$cache/sshd.XXXXXX"); trap 'rm -rf "$draft"' EXIT
  (cd "$draft" && apt-get download -qq openssh-server openssh-sftp-server libwrap0) >"$draft/log" 2>&1 \
    || { cat "$draft/log" >&2; echo "cannot download openssh-server; run apt-get update, or install it" >&2; exit 1; }
  for package in "$draft"/*.deb; do dpkg-deb --extract "$package" "$draft/root"; done
  mv -T "$draft/root" "$root"
fi
printf '%s\n' "$root"
