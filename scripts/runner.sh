#!/usr/bin/env bash
# Builds causeway-runner as a static program, which runs in any container image and on any Linux of this processor, and says on
# standard output where it lies. It needs no toolchain beyond that of the workspace: glibc is linked in.
#
# Only the program itself is linked once more, from the libraries that the workspace is built with. To tell cargo of other flags
# would build all of them anew, for half an hour: so cargo calls rustc through this script, which calls it a second time.
#
#   STATIC_SYSROOT=DIR   link the glibc of this sysroot
set -euo pipefail

if [ -n "${CAUSEWAY_STATIC_TO:-}" ]; then # as cargo's wrapper: RUSTC ARGUMENTS...
  "$@"
  [[ " $* " == *" --crate-name causeway_runner "* ]] || exit 0
  arguments=()
  while [ $# -gt 0 ]; do
    case $1 in
      --out-dir) arguments+=("$1" "$CAUSEWAY_STATIC_TO"); shift ;;
      --error-format=* | --json=*) ;;
      *) arguments+=("$1") ;;
    esac
    shift
  done
  exec "${arguments[@]}" -C target-feature=+crt-static ${STATIC_SYSROOT:+"-Clink-arg=--sysroot=$STATIC_SYSROOT"} >&2
fi

cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:=${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}"
export CARGO_TARGET_DIR
: "${PROFILE:=release}"
programs=$CARGO_TARGET_DIR/${PROFILE/#dev/debug}
mkdir -p "$programs/static"
folder=$(mktemp -d "$programs/static/new.XXXXXX")
trap 'rm -rf "$folder"' EXIT
# The first call in a new clone resets the times of its files, which would undo the `touch`.
${CARGO:-scripts/cargo.py} locate-project >/dev/null
# `--workspace` keeps the features that it is tested with; a program that is built already would not be linked again
touch adapters/src/bin/causeway-runner.rs
CAUSEWAY_STATIC_TO=$folder RUSTC_WRAPPER=$PWD/scripts/runner.sh \
  ${CARGO:-scripts/cargo.py} build --profile "$PROFILE" ${CARGO_SCOPE:---workspace} --bin causeway-runner >&2
# Cargo would repeat this build's warnings, which the usual wrapper does not cause, until it compiles the program again.
touch adapters/src/bin/causeway-runner.rs
built=$(find "$folder" -type f -name 'causeway_runner*' ! -name '*.d')
[ -n "$built" ] || { echo "runner.sh: cargo did not link causeway-runner" >&2; exit 1; }
linked=$(LC_ALL=C ldd "$built" 2>&1 || true)
case $linked in
  *"statically linked"* | *"not a dynamic executable"*) ;;
  *) printf 'runner.sh: %s is not static:\n%s\n' "$built" "$linked" >&2; exit 1 ;;
esac
# beside the other programs, where scripts look for them
program=$programs/static/causeway-runner
install -m 755 "$built" "$program"
printf 'runner.sh: static, %d KiB\n' $(($(stat -c %s "$program") / 1024)) >&2
printf '%s\n' "$program"
