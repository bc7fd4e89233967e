#!/usr/bin/env bash
# Builds `causeway` from an earlier commit, once, and prints the program's path. The programs that outlast an upgrade of
# the node are beside it: the supervisor, the runner, and the plugins for this machine and for OpenStack.
#
#   scripts/old-release.sh COMMIT
#   CAUSEWAY_CACHE=DIR   the cache folder (default: ~/.cache/causeway)
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '%s\n' "old-release: $*" >&2; }
rocksdb_of() { sed -n '/^name = "librocksdb-sys"/{n;p}' "$1/Cargo.lock"; }
version_of() { grep -m 1 '^version = ' "$1/Cargo.toml"; }

commit=$(git rev-parse --quiet --verify "${1:?name a commit}^{commit}") \
  || { say "this clone has no commit $1: run 'git fetch --unshallow', or pass OLD=path/to/causeway"; exit 1; }
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
folder=$cache/release-$commit
programs=(causeway causeway-run-supervisor causeway-runner causeway-adapter-local causeway-adapter-openstack)

is_built() {
  for name in "${programs[@]}"; do
    [ -x "$folder/$name" ] || return 1
  done
}

if ! is_built; then
  say "building $1 in $folder, once"
  mkdir -p "$folder/source"
  git archive "$commit" | tar -xm -C "$folder/source"
  # With today's light profile and build folder, the dependencies are compiled already. Crates of one version would collide there.
  # Our own crates stay unoptimised, because the old program runs too briefly to repay that.
  sed -n '/^\[profile.dev\]/,/^\[profile.release\]/{/^consensus-\|^netsim\|^adapter-\|^cpi/!p}' Cargo.toml >"$folder/profile.toml"
  # Other variables for build scripts would rebuild their crates, now and again in the next build of this clone.
  sed -n '/^\[env\]/,$p' .cargo/config.toml >>"$folder/profile.toml"
  # Cargo would merge the commit's own profile into it.
  git show "$commit:Cargo.toml" | awk '/^\[/ { is_profile = /^\[profile\./ } !is_profile' >"$folder/source/Cargo.toml"
  options=(--config "$folder/profile.toml")
  if [ -n "${CARGO_TARGET_DIR:-}" ] && [ "$(version_of .)" != "$(version_of "$folder/source")" ]; then
    CARGO_BUILD_BUILD_DIR=$(realpath -m "$CARGO_TARGET_DIR")
    export CARGO_BUILD_BUILD_DIR
  fi
  if [ -f .cargo/rocksdb.toml ] && [ "$(rocksdb_of .)" = "$(rocksdb_of "$folder/source")" ]; then
    # The prebuilt library also calls Snappy and zlib, which release 0.1.0 does not link.
    sed -i '/^rocksdb = /{/"snappy"/!s/"zstd"/"zstd", "snappy", "zlib"/}' "$folder/source/Cargo.toml"
    options+=(--config "$PWD/.cargo/rocksdb.toml")
  else
    say "no prebuilt RocksDB fits this commit, so it is compiled too"
  fi

  (
    cd "$folder/source"
    export CARGO_TARGET_DIR=$folder/target CARGO_INCREMENTAL=0
    cargo build "${options[@]}" --workspace "${programs[@]/#/--bin=}"
  ) >&2
  for name in "${programs[@]}"; do
    mv "$folder/target/debug/$name" "$folder/$name"
  done
  rm -rf "$folder/source" "$folder/target"
fi
printf '%s\n' "$folder/causeway"
