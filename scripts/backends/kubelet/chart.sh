#!/usr/bin/env bash
# chart.sh PROGRAMS: installs the Helm chart on the kubelets, and deletes the active node's pod while a task runs.
set -euo pipefail
# shellcheck source=scripts/backends/kubelet/env.sh
. "$(dirname "$0")/env.sh"
programs=$1 root=$kubelet_scripts/../../..
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

add_services() {
  guest 'touch /run/names
    systemd-run -qu names dnsmasq -k --no-resolv --no-hosts --addn-hosts /run/names --local /#/ --bind-interfaces --listen-address 10.0.2.15
    systemd-run -qu proxy kube-proxy --kubeconfig /etc/kube/guest.kubeconfig --hostname-override node-0 --iptables-sync-period 10m'
  start_part names "$kubelet_scripts/names.sh"
}

add_volumes() {
  local node
  guest 'mkdir -p /srv/volumes/node-{0,1}'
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
  archive=$(PROGRAMS=$programs DIST=$work "$root/scripts/image.sh")
  tar -xf "$archive" -C "$work"
  cd "$work/blobs/sha256"
  manifest=$(jq -r '.manifests[0].digest[7:]' ../../index.json) layers=()
  for layer in $(jq -r '.layers[].digest[7:]' "$manifest"); do
    zcat < "$layer" > "$layer.tar"
    layers+=("$layer.tar")
  done
  # The guest needs minutes for each 100 MB.
  tar --delete -f "${layers[-1]}" ./usr/bin/causeway-adapter-{slurm,openstack,vmware,rest}
  config=$(jq -c .config "$(jq -r '.config.digest[7:]' "$manifest")")
  python3 "$kubelet_scripts/push.py" "$REGISTRY" library/causeway:trial "$config" "${layers[@]}"
)

step() { await "${@:2}"; echo "ok after $SECONDS s: $1"; }
at() { kubectl -n causeway exec -i "$1" -- causeway "${@:2}"; }
shows() { at "$1" "${@:3}" -o json < /dev/null | jq -e "$2"; } # shows POD FILTER COMMAND...
is_ready() { kubectl -n causeway wait --for condition=Ready --timeout 60s pod "$@"; }

push_image
add_services
add_volumes
kubectl create namespace causeway
kubectl label namespace causeway pod-security.kubernetes.io/enforce=restricted
helm install east "$root/packaging/helm" -n causeway --values - > /dev/null <<X
image: {repository: causeway, tag: trial}
region: {name: east, city: G110100, country: CN}
node: {resources: {requests: {cpu: 100m}}}
pluginDefaults: {minReplicas: 1}
X
step "the founder is ready" is_ready east-0
step "the plugin is ready" is_ready --selector app.kubernetes.io/component=plugin-cluster
step "the standby is in sync" shows east-0 .in_sync standby status

at east-0 task run - <<X
name: long
command: [sh, -c, "echo before; until [ -e /tmp/go ]; do sleep 3; done; echo after"]
resources: {gpus: 1, cpu: 0.1, memory: 128M, storage: 1M}
max_runtime: 2h
X
step "a task runs" shows east-0 '.state == "running"' task status long
task_pod=$(kubectl -n causeway-east-cluster get pod --selector causeway.network/tag -o name)

kubectl -n causeway delete pod east-0 --wait=false
step "the standby has taken over" is_ready east-1
kubectl -n causeway-east-cluster exec "$task_pod" -c run -- touch /tmp/go
step "the task succeeds in its first pod" shows east-1 '.state == "succeeded"' task status long
diff <(at east-1 task logs long < /dev/null) <(printf 'before\nafter\n')
step "the first pod is back as the standby" shows east-1 .in_sync standby status
helm uninstall east -n causeway
