#!/usr/bin/env bash
# Provides one static RocksDB library for all cargo profiles, and points cargo at it through .cargo/rocksdb.toml.
#
# If micromamba, mamba or conda is installed, the library is fetched from conda-forge. Otherwise it is compiled once from the
# source in the librocksdb-sys crate. Neither needs root, and nothing outside the cache folder and that file is changed.
#
#   CAUSEWAY_ROCKSDB=compile   compile it even if it could be fetched
#   CAUSEWAY_CACHE=DIR         the cache folder (default: ~/.cache/causeway)
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '%s\n' "rocksdb: $*" >&2; }

# The bindings are generated for one release: `librocksdb-sys 0.19.0+11.8.1` needs RocksDB 11.8.1.
version=$(sed -n '/^name = "librocksdb-sys"/{n;s/^version = ".*+\(.*\)"/\1/p}' Cargo.lock)
[ -n "$version" ] || { say "Cargo.lock names no RocksDB release"; exit 1; }
mode=${CAUSEWAY_ROCKSDB:-auto}
case $mode in auto | compile) ;; *) say "CAUSEWAY_ROCKSDB is '$mode'; use 'auto' or 'compile'"; exit 2 ;; esac
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
fetched=$cache/rocksdb-$version-conda-forge
compiled=$cache/rocksdb-$version-compiled
settings=.cargo/rocksdb.toml

mkdir -p "$cache"
staging=$(mktemp -d "$cache/rocksdb-staging.XXXXXX")
trap 'rm -rf "$staging"' EXIT

# conda-forge's library needs a newer libstdc++ than Debian 12 has. Its static libstdc++ goes into the same folder, where the
# linker finds it first, so the programs need nothing from conda when they run.
fetch() {
  local installer
  installer=$(command -v micromamba || command -v mamba || command -v conda) \
    || { say "no prebuilt library: micromamba, mamba or conda is needed to fetch one"; return 1; }
  say "fetching the prebuilt $version from conda-forge"
  timeout 600 "$installer" create --yes --quiet --prefix "$staging/conda" --override-channels --channel conda-forge \
    "rocksdb=$version=*_default" "libstdcxx-devel_linux-$(uname -m | sed 's/x86_64/64/')" >&2 \
    || { say "no prebuilt library: conda-forge has no $version for this machine, or cannot be reached"; return 1; }
  # The library calls an overload that the Snappy in the librocksdb-sys crate has only as a default argument.
  cat > "$staging/snappy_overload.cc" <<'SOURCE'
#include <snappy.h>
__attribute__((weak)) size_t snappy::Compress(Source* from, Sink* to) { return Compress(from, to, CompressionOptions{}); }
SOURCE
  mkdir "$staging/fetched" \
    && cp "$staging/conda/lib/librocksdb.a" "$staging"/conda/lib/gcc/*/*/libstdc++.a "$staging/fetched" \
    && c++ -c -O2 -fPIC -I "$staging/conda/include" -o "$staging/snappy_overload.o" "$staging/snappy_overload.cc" \
    && ar rs "$staging/fetched/librocksdb.a" "$staging/snappy_overload.o" \
    && mv -T "$staging/fetched" "$fetched"
}

compile() {
  say "compiling $version from source, once (about half an hour on 2 cores)"
  rm -f "$settings"
  env -u ROCKSDB_LIB_DIR cargo build --locked --release --package librocksdb-sys --target-dir "$staging/target"
  mkdir "$staging/compiled"
  cp "$staging"/target/release/build/librocksdb-sys/*/out/librocksdb.a "$staging/compiled"
  mv -T "$staging/compiled" "$compiled"
}

if [ -d "$compiled" ]; then
  library=$compiled
elif [ "$mode" = auto ] && { [ -d "$fetched" ] || fetch; }; then
  library=$fetched
else
  compile
  library=$compiled
fi

quoted=${library//\\/\\\\}
printf '# Written by scripts/rocksdb.sh.\n[env]\nROCKSDB_LIB_DIR = "%s"\nROCKSDB_STATIC = "1"\n' "${quoted//\"/\\\"}" > "$staging/settings"
if ! cmp -s "$staging/settings" "$settings"; then
  cp "$staging/settings" "$settings"
  say "using $library"
fi
