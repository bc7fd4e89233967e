#!/usr/bin/env bash
# Installs the Helm chart against a real Kubernetes control plane, and runs the admitted pods with podman. Needs root.
#
#   PROGRAMS=FOLDER   the built programs (default: those of `make build`)
#   KEEP=1            keep the logs and volumes of a trial that passes
set -euo pipefail
PROGRAMS=$(realpath -e "${PROGRAMS:-${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}/debug}")
cd "$(dirname "$0")/../../.."
[ "$(id -u)" -eq 0 ] || { echo "test-helm: needs root, for podman and the volumes' owners" >&2; exit 1; }
tools=$(scripts/helm.sh)
work=$(mktemp -d --tmpdir causeway-helm.XXXXXX)
chmod 755 "$work"
export PROGRAMS PATH=$tools:$PATH CONTAINERS_STORAGE_CONF=$work/storage.conf CONTAINERS_CONF=$work/containers.conf
export KUBECONFIG=${CAUSEWAY_BACKENDS_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway/backends}/kubernetes/run/admin.kubeconfig
# vfs copies the image for each container, but also works inside a container.
if [ "$(stat -f -c %T "$work")" = overlayfs ]; then driver=vfs; else driver=overlay; fi
printf '[storage]\ndriver = "%s"\nrunroot = "%s"\ngraphroot = "%s"\n' "$driver" "$work/run" "$work/graph" >"$CONTAINERS_STORAGE_CONF"
printf '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\nruntime = "runc"\n' >"$CONTAINERS_CONF"

finish() {
  local code=$?
  podman rm --all --force --time 0 >/dev/null || true
  scripts/backends/kubernetes.sh down
  podman rmi --all --force >/dev/null || true
  ! mountpoint -q "$work/graph/overlay" || umount "$work/graph/overlay"
  if [ "$code" = 0 ] && [ "${KEEP:-0}" != 1 ]; then rm -rf "$work"; else echo "test-helm: the pods' logs are in $work/pods" >&2; fi
}
trap finish EXIT

archive=$(IMAGE=localhost/causeway:trial DIST=$work scripts/image.sh)
podman load --quiet --input "$archive"
rm "$archive"
scripts/backends/kubernetes.sh install
scripts/backends/kubernetes.sh up
PYTHONDONTWRITEBYTECODE=1 python3 tests/packages/helm/trial.py "$work"
