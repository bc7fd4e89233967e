# shellcheck shell=bash disable=SC2034 # the scripts that source this file use its variables
# The settings of the cluster with real kubelets, and functions that control it. Source it to get kubectl and helm too.
: "${KUBE_DIR:=${CAUSEWAY_BACKENDS_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway/backends}/kubelet}" "${KUBE_PORT:=32200}"
kubelet_scripts=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
RUN=$KUBE_DIR/run
API=$KUBE_PORT ETCD=$((KUBE_PORT + 1)) ETCD_PEER=$((KUBE_PORT + 2)) REGISTRY=$((KUBE_PORT + 3)) GATEWAY=$((KUBE_PORT + 4))
SSH=$((KUBE_PORT + 5)) KUBELET=$((KUBE_PORT + 6)) # and the next port, for the second node
# At this address the guest reaches API, REGISTRY and GATEWAY on the host's loopback. It reaches nothing else.
HOST=10.0.2.100
export KUBE_DIR KUBE_PORT KUBECONFIG=$RUN/admin.kubeconfig KUBECACHEDIR=$RUN/cache PATH=$KUBE_DIR/bin:$PATH

guest() { # guest COMMAND: runs it as root in the guest
  ssh -F none -i "$KUBE_DIR/guest/key" -p "$SSH" -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=error -o StrictHostKeyChecking=no \
    -o UserKnownHostsFile=/dev/null -o KexAlgorithms=curve25519-sha256 -o ConnectTimeout=60 root@127.0.0.1 "$@"
}

start_part() { # start_part NAME COMMAND...: in the background, with its log and its pid
  setsid env -C "$RUN" "${@:2}" > "$RUN/$1.log" 2>&1 < /dev/null &
  echo $! > "$RUN/$1.pid"
}

stop_part() { # stop_part NAME
  local pid
  pid=$(< "$RUN/$1.pid")
  # The PID may have been reused.
  while [ "/proc/$pid/cwd" -ef "$RUN" ]; do
    kill -KILL "$pid" || true
    sleep 0.2
  done
}

await() { # await COMMAND...: repeats it until it succeeds, for at most AWAIT_S seconds, with pauses of PAUSE_S
  local end=$((SECONDS + ${AWAIT_S:-1200}))
  until "$@" > "$RUN/await.log" 2>&1; do
    [ $SECONDS -lt $end ] || { echo "gave up on: $*; see await.log and the other logs in $RUN" >&2; return 1; }
    sleep "${PAUSE_S:-3}"
  done
}

start_registry() {
  start_part registry docker-registry serve registry.yaml
  await curl -sf "http://127.0.0.1:$REGISTRY/v2/"
}

register_node() { # register_node NAME: with the host's end of its forwarded port as its address
  kubectl create -f - <<X
apiVersion: v1
kind: Node
metadata: {name: $1, labels: {nvidia.com/gpu.product: NVIDIA-H800}}
status: {addresses: [{type: InternalIP, address: 127.0.0.1}]}
X
}

power_off() { # power_off NAME: the node and its pods go silent at once
  guest "ip link set pods${1#node-} down; systemctl stop node@${1#node-}"
}

power_on() { # power_on NAME
  local gpus='{"nvidia.com/gpu": "8"}'
  guest "ip link set pods${1#node-} up 2> /dev/null; systemctl start node@${1#node-}"
  # Following the log spares the guest a login for each poll.
  await guest "timeout 120 journalctl -f -n all _SYSTEMD_INVOCATION_ID=\$(systemctl show -P InvocationID node@${1#node-}) |
    grep -q 'Successfully registered node'"
  await kubectl wait --for condition=Ready "node/$1" --timeout 60s
  # A kubelet that registers resets the resources that no device plugin reports.
  kubectl patch node "$1" --subresource status --type merge -p "{\"status\": {\"capacity\": $gpus, \"allocatable\": $gpus}}"
}
