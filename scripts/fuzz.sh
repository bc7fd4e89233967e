#!/usr/bin/env bash
# Builds the fuzz targets with coverage instrumentation, and runs them under libFuzzer one after another.
#
#   scripts/fuzz.sh MINUTES [TARGET...]    all targets by default; exits with 1 after a finding
#   scripts/fuzz.sh --replay TARGET FILE   runs one input
#   scripts/fuzz.sh --build-only           prints the program's path
#
# CAUSEWAY_FUZZER names a program that is already built.
set -euo pipefail
repo=$(cd "$(dirname "$0")/.." && pwd)
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}
data=$(realpath -m "$CARGO_TARGET_DIR/fuzz")

usage() {
  echo "usage: $0 MINUTES [TARGET...] | --replay TARGET FILE | --build-only" >&2
  exit 2
}

# Cargo keeps the crates that a workspace wrapper compiles apart from the others, and reuses the release build's dependencies.
build() {
  fuzzer=${CAUSEWAY_FUZZER:-$CARGO_TARGET_DIR/release/fuzzer}
  [ -n "${CAUSEWAY_FUZZER:-}" ] || RUSTC_WORKSPACE_WRAPPER=$repo/scripts/fuzz-rustc.sh env -C "$repo" cargo build --release \
    --package workspace-features --package fuzz --features fuzz/libfuzzer --bin fuzzer
}

run() {
  local target=$1 confine=()
  shift
  # These targets call chroot.
  [[ $target != archives && $target != fills && $target != sftp ]] || [ "$EUID" = 0 ] || confine=(unshare --map-current-user --keep-caps)
  CAUSEWAY_FUZZ_TARGET=$target "${confine[@]}" "$fuzzer" -timeout=20 -rss_limit_mb=1024 "$@"
}

case ${1:-} in
--build-only)
  build
  echo "$fuzzer"
  exit
  ;;
--replay)
  [ $# = 3 ] || usage
  build
  run "$2" "$3"
  exit
  ;;
esac
[[ ${1:-} =~ ^[1-9][0-9]*$ ]] || usage
seconds=$(($1 * 60))
shift
build
# libFuzzer warns at every start that no sanitizer is linked.
names=$(CAUSEWAY_FUZZ_PREPARE=$data "$fuzzer" 2> >(grep -v __sanitizer_ >&2))
mapfile -t known <<<"$names"
[ $# -gt 0 ] || set -- "${known[@]}"
for target; do
  grep -qxF -- "$target" <<<"$names" || { echo "no target '$target'; expected one of: ${known[*]}" >&2 && exit 2; }
done

code=0
for target; do
  folder=$data/$target
  corpora=("$folder/corpus")
  [ ! -d "$repo/tests/fuzz/regressions/$target" ] || corpora+=("$repo/tests/fuzz/regressions/$target")
  printf '%-12s' "$target"
  if run "$target" -max_total_time="$seconds" -max_len=16384 -len_control=100 -dict="$folder/dictionary" -artifact_prefix="$folder/" \
    "${corpora[@]}" >"$folder/log" 2>&1; then
    awk '$2 == "DONE" { print substr($1, 2), "inputs,", $4, "edges covered, no finding" }' "$folder/log"
  else
    code=1
    input=$(sed -n 's/.*Test unit written to //p' "$folder/log" | tail -1)
    echo "FAILED; see $folder/log"
    grep -a -m1 -A3 -E 'panicked at|ERROR: ' "$folder/log" | cut -c1-400 || true
    [ -z "$input" ] || echo "to repeat: scripts/fuzz.sh --replay $target $input"
  fi
done
exit "$code"
