#!/usr/bin/env bash
# chart.sh PROGRAMS: installs the Helm chart on the kubelets, and deletes the active node's pod while a task runs.
set -euo pipefail
# shellcheck source=scripts/backends/kubelet/env.sh
. "$(dirname "$0")/env.sh"
programs=$(realpath "$1") root=$kubelet_scripts/../../..
work=$(mktemp -d)
trap '[ $? -eq 0 ] || print_evidence; rm -rf "$work"' EXIT

print_evidence() {
  cat "$RUN/await.log"
  kubectl get pods,events -A || true
  kubectl -n causeway logs --selector app.kubernetes.io/instance=east --all-containers --prefix --ignore-errors --tail 30 || true
}

# The nodes keep the image, so a second trial of the same programs is much shorter.
remove_last_trial() {
  local namespace
  helm uninstall east -n causeway --ignore-not-found > /dev/null
  for namespace in causeway causeway-east-cluster; do
    kubectl -n $namespace delete jobs,pods --all --now > /dev/null
    kubectl delete namespace $namespace --ignore-not-found
  done
  kubectl delete persistentvolume node-0 node-1 --ignore-not-found
}

add_services() {
  [ ! -f "$RUN/names.pid" ] || return 0
  guest 'touch /run/names
    systemd-run -qu names dnsmasq -k --no-resolv --no-hosts --addn-hosts /run/names --local /#/ --bind-interfaces --listen-address 10.0.2.15
    systemd-run -qu proxy kube-proxy --kubeconfig /etc/kube/guest.kubeconfig --hostname-override node-0 --iptables-sync-period 10m'
  start_part names "$kubelet_scripts/names.sh"
}

add_volumes() {
  local node
  guest 'rm -rf /srv/volumes; mkdir -p /srv/volumes/node-{0,1}'
  kubectl apply -f - <<X
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
X
  for node in node-0 node-1; do
    kubectl apply -f - <<X
apiVersion: v1
kind: PersistentVolume
metadata: {name: $node}
spec:
  storageClassName: local
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /srv/volumes/$node}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]}}
X
  done
}

push_image() (
  # The guest needs minutes for each 100 MB, so the plugins that the trial does not start are stubs.
  mkdir "$work/programs"
  ln -s "$programs"/causeway{,-runner,-run-supervisor,-adapter-kubernetes} "$work/programs"
  for kind in slurm openstack vmware rest; do ln -s /bin/false "$work/programs/causeway-adapter-$kind"; done

  archive=$(PROGRAMS=$work/programs DIST=$work "$root/scripts/image.sh")
  tar -xf "$archive" -C "$work"
  cd "$work/blobs/sha256"
  manifest=$(jq -r '.manifests[0].digest[7:]' ../../index.json) layers=()
  for layer in $(jq -r '.layers[].digest[7:]' "$manifest"); do
    zcat < "$layer" > "$layer.tar"
    layers+=("$layer.tar")
  done

  config=$(jq -c .config "$(jq -r '.config.digest[7:]' "$manifest")")
  python3 "$kubelet_scripts/push.py" "$REGISTRY" "library/causeway:trial-$manifest" "$config" "${layers[@]}"
  echo "trial-$manifest" > "$work/tag"
)

# A poll that runs the CLI in a pod takes processor time from the node.
step() { PAUSE_S=10 await "${@:2}"; echo "ok after $SECONDS s: $1"; }
at() { kubectl -n causeway exec -i "$1" -- causeway "${@:2}"; }
shows() { at "$1" "${@:3}" -o json < /dev/null | jq -e "$2"; } # shows POD FILTER COMMAND...
is_ready() { kubectl -n causeway wait --for condition=Ready --timeout 60s pod "$@"; }
is_running() { kubectl -n "$1" wait --for 'jsonpath={.status.phase}=Running' --timeout 60s pod "${@:2}"; } # is_running NAMESPACE POD

remove_last_trial
push_image
add_services
add_volumes
kubectl create namespace causeway
kubectl label namespace causeway pod-security.kubernetes.io/enforce=restricted
helm install east "$root/packaging/helm" -n causeway --values - > /dev/null <<X
image: {repository: causeway, tag: $(< "$work/tag")}
region: {name: east, city: G110100, country: CN}
node: {resources: {requests: {cpu: 100m}}}
pluginDefaults: {minReplicas: 1}
# An emulated node responds in seconds, and may need minutes to take over.
config: |
  [negotiation]
  ask_timeout_ms = 30000
  hold_ttl_ms = 5000
  lease_ttl_ms = 300000
  [adapters.host]
  start_ms = 120000
  call_ms = 60000
  wait_ms = 30000
  heartbeat_ms = 10000
  [adapters.desk]
  lost_ms = 300000
X
AWAIT_S=3600 step "the founder has its image and has started" is_running causeway east-0
step "the founder is ready" is_ready east-0
step "the plugin is ready" is_ready --selector app.kubernetes.io/component=plugin-cluster
step "the standby has started" is_running causeway east-1
step "the standby is in sync" shows east-0 .in_sync standby status

at east-0 task run - <<X
name: long
command: [sh, -c, "echo before; until [ -e /tmp/go ]; do sleep 3; done; echo after"]
resources: {gpus: 1, cpu: 0.1, memory: 128M, storage: 1M}
max_runtime: 2h
X
step "the task has a pod" is_running causeway-east-cluster --selector causeway.network/tag
step "a task runs" shows east-0 '.state == "running"' task status long
task_pod=$(kubectl -n causeway-east-cluster get pod --selector causeway.network/tag -o name)

# The start of a pod can starve the link, and only a standby that is in sync takes over.
step "the standby is still in sync" shows east-0 .in_sync standby status
kubectl -n causeway delete pod east-0 --wait=false
step "the standby has taken over" is_ready east-1
await kubectl -n causeway-east-cluster exec "$task_pod" -c run -- touch /tmp/go
step "the task succeeds in its first pod" shows east-1 '.state == "succeeded"' task status long
diff <(at east-1 task logs long < /dev/null) <(printf 'before\nafter\n')
step "the first pod is back as the standby" shows east-1 .in_sync standby status
helm uninstall east -n causeway
