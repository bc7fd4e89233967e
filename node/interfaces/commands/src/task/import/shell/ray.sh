# shellcheck shell=bash
# Stands in for SkyPilot's template: starts Ray on this server, and returns on the first once all have joined.
set -e
ray() { eval "command ${RAY_CMD:-ray}" '"$@"'; }
await() {
  for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 1; done
  echo "start_cluster: timed out: $*" >&2
  exit 1
}
have_joined() { [ "$(ray status --address "$head" | grep -c ' node_')" -ge "$SKYPILOT_NUM_NODES" ]; }
ray --version >/dev/null 2>&1 || python3 -m pip install -q 'ray[default]'
head=${SKYPILOT_NODE_IPS%%$'\n'*}:${RAY_HEAD_PORT:-6379}
options=(--disable-usage-stats --num-gpus "$SKYPILOT_NUM_GPUS_PER_NODE" --num-cpus "${CAUSEWAY_CPUS:-1}")
if [ "$SKYPILOT_NODE_RANK" = 0 ]; then
  ray start --head --port "${head##*:}" --dashboard-host "${RAY_DASHBOARD_HOST:-127.0.0.1}" \
    --dashboard-port "${RAY_DASHBOARD_PORT:-8265}" "${options[@]}"
  await have_joined
else
  await ray health-check --address "$head"
  ray start --address "$head" "${options[@]}"
fi
