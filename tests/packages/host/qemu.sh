#!/usr/bin/env bash
# Runs qemu-system-x86_64 with these arguments. If it is not installed, Debian's packages are unpacked into the cache folder:
# installing them would remove a qemu-utils from backports.
set -euo pipefail

if command -v qemu-system-x86_64 >/dev/null; then exec qemu-system-x86_64 "$@"; fi
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
root=$cache/qemu
if [ ! -d "$root" ]; then
  mkdir -p "$cache"
  draft=$(mktemp -d "$cache/qemu.XXXXXX")
  (
    trap 'rm -rf "$draft"' EXIT
    cd "$draft"
    apt-get install --simulate --no-install-recommends qemu-system-x86 | awk '$1 == "Inst" { print $2 }' | xargs apt-get download -qq
    for package in *.deb; do dpkg-deb --extract "$package" root; done
    mv -T root "$root"
  ) >&2
fi
libraries=$(dirname "$root"/usr/lib/*-linux-gnu/qemu)
export LD_LIBRARY_PATH=$libraries:${libraries/\/usr\/lib\//\/lib\/} QEMU_MODULE_DIR=$libraries/qemu
exec "$root/usr/bin/qemu-system-x86_64" -L "$root/usr/share/qemu" -L "$root/usr/share/seabios" "$@"
