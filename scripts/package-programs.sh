#!/usr/bin/env bash
# package-programs.sh FOLDER PROGRAM...: builds these programs for glibc 2.28 and a static causeway-runner, into FOLDER.
# scripts/package.sh calls this and describes the variables. RUNNER=no leaves the runner out.
# PACKAGE=NAME builds only what that crate needs.
set -euo pipefail
cd "$(dirname "$0")/.."
folder=$1
programs=("${@:2}")
: "${CARGO_TARGET_DIR:=${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}" "${PROFILE:=release}"
export CARGO_TARGET_DIR PROFILE

if [ "${GLIBC:-}" != system ]; then
  toolchain=$(scripts/toolchain.sh)
  target=$(uname -m)_unknown_linux_gnu
  # Another compiler makes cargo rebuild everything, so this build has its own folder.
  CARGO_TARGET_DIR+=/glibc-2.28
  export "CC_$target=$toolchain/cc" "CXX_$target=$toolchain/c++" "CARGO_TARGET_${target^^}_LINKER=$toolchain/cc"
  export STATIC_SYSROOT=$toolchain/static-sysroot
  # A RocksDB that scripts/rocksdb.sh compiled needs this machine's glibc.
  grep -qs 'conda-forge"$' .cargo/rocksdb.toml || export ROCKSDB_COMPILE=1
fi
scope=${PACKAGE:+--package=$PACKAGE}
"${CARGO:-scripts/cargo.py}" build --locked --profile "$PROFILE" "${scope:---workspace}" "${programs[@]/#/--bin=}"
install -D -t "$folder" "${programs[@]/#/$CARGO_TARGET_DIR/${PROFILE/#dev/debug}/}"
if [ "${RUNNER:-}" != no ]; then
  runner=$(scripts/runner.sh)
  install -t "$folder" "$runner"
fi
