#!/usr/bin/env bash
# Installs, starts and tests real control planes, then writes the matrix of cases into docs/reference/conformance.md.
#   scripts/backends/up.sh NAME...        NAME is a script beside this one: slurm, kubernetes, openstack, vmware, containers,
#                                         kubelet, slurm24, slurm-ssh, and local and rest, which need no platform
# Where slurm and kubernetes are both named, a ring of regions over both is tried as well (ring.sh).
# With KEEP=1 what was started goes on; otherwise it is stopped again.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}
results=${CAUSEWAY_RESULTS_DIR:-$CARGO_TARGET_DIR/backends}
mkdir -p "$results"
[ $# -gt 0 ] || { echo "backends: name at least one: $(cd "$here" && ls *.sh | grep -vE '^(up|down|common|ring)\.sh$' | sed 's/\.sh//' | tr '\n' ' ')" >&2; exit 2; }
for name in "$@"; do
  [ -x "$here/$name.sh" ] || { echo "backends: $name: there is no scripts/backends/$name.sh" >&2; exit 2; }
done
failed=(); skipped=(); held=()
stop() { [ "${KEEP:-0}" = 1 ] || "$here/$1.sh" down; }
try() { # try NAME
  local name=$1 verb rc=0
  for verb in install up test; do
    "$here/$name.sh" $verb || { rc=$?; echo "backends: $name: $verb ended with $rc" >&2; break; }
  done
  case $rc in 0) held+=("$name") ;; 3) skipped+=("$name") ;; *) failed+=("$name") ;; esac
}
ring=0
[[ " $* " == *" slurm "* && " $* " == *" kubernetes "* ]] && ring=1
for name in "$@"; do
  rm -f "$results/$name.json"
  try "$name"
  # the ring needs both
  [[ $ring = 1 && " slurm kubernetes " == *" $name "* ]] || stop "$name" || failed+=("$name")
done
if [ $ring = 1 ]; then
  if [[ " ${skipped[*]} " == *" slurm "* || " ${skipped[*]} " == *" kubernetes "* ]]; then skipped+=(ring); else try ring; fi
  for name in slurm kubernetes; do stop $name || failed+=("$name"); done
fi
# also after a failure: the matrix then says what failed
if compgen -G "$results/*.json" >/dev/null; then
  "${MATRIX:-$CARGO_TARGET_DIR/debug/conformance-matrix}" --results "$results" --page "$root/docs/reference/conformance.md" \
    --exceptions "$root/adapters/conformance-exceptions.toml" || failed+=("matrix")
fi
[ ${#held[@]} -eq 0 ] || echo "backends: held: ${held[*]}"
[ ${#skipped[@]} -eq 0 ] || echo "backends: SKIPPED, nothing was shown of: ${skipped[*]}"
[ ${#failed[@]} -eq 0 ] || { echo "backends: FAILED: ${failed[*]}"; exit 1; }
