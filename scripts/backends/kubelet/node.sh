#!/usr/bin/env bash
# One Kubernetes node: containerd and a kubelet. Runs in the guest as the unit node@N, in mount and cgroup namespaces of its own.
set -euo pipefail
[ "$(hostname)" = causeway-kubelets ] || { echo "this script is for the guest only" >&2; exit 2; }
# shellcheck source=/dev/null
. /etc/kube/settings
n=$1 dir=/srv/node-$1
for path in /var/lib/kubelet /var/lib/containerd /var/log/pods /var/log/containers /etc/cni/net.d; do
  mkdir -p "$dir$path" "$path"
  mount --bind "$dir$path" "$path"
done
for path in /run/containerd /run/netns; do mkdir -p "$path"; mount -t tmpfs tmpfs "$path"; done
umount /sys/fs/cgroup
mount -t cgroup2 none /sys/fs/cgroup
mount --make-rshared /
mkdir /sys/fs/cgroup/daemons
echo $$ > /sys/fs/cgroup/daemons/cgroup.procs
sed 's/[a-z]\+/+&/g' /sys/fs/cgroup/cgroup.controllers > /sys/fs/cgroup/cgroup.subtree_control

cat > /etc/cni/net.d/pods.conflist <<X
{"cniVersion": "1.0.0", "name": "pods-$n", "plugins": [{"type": "bridge", "bridge": "pods$n", "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "10.244.$n.0/24"}}]}
X
cat > "$dir/containerd.toml" <<X
version = 2
[timeouts]
  "io.containerd.timeout.task.state" = "60s"
  "io.containerd.timeout.shim.cleanup" = "60s"
  "io.containerd.timeout.shim.shutdown" = "60s"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "docker.io/library/pause:latest"
  disable_apparmor = true
  stats_collect_period = 30
  # crun starts much faster than runc under emulation
  containerd.runtimes.runc = { runtime_type = "io.containerd.runc.v2", options = { BinaryName = "/usr/bin/crun" } }
  cni.bin_dir = "/usr/lib/cni"
  registry.config_path = "$dir/registries"
X
# `server` replaces Docker Hub. A mirror would fall back to it.
printf 'server = "http://%s"\n[host."http://%s"]\n' "$HOST:$REGISTRY"{,} | install -D /dev/stdin "$dir/registries/docker.io/hosts.toml"
cat > "$dir/kubelet.yaml" <<X
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
port: $((KUBELET + n))
healthzPort: 0
authentication: {anonymous: {enabled: false}, webhook: {enabled: false}, x509: {clientCAFile: /etc/kube/ca.crt}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cpuCFSQuota: false # emulation is slow enough
# Containers keep their limits. Scanning the pods' cgroups every 2 s would take much of the guest's time.
cgroupsPerQOS: false
enforceNodeAllocatable: []
makeIPTablesUtilChains: false
clusterDNS: [10.0.2.15]
clusterDomain: cluster.local
runtimeRequestTimeout: 10m
nodeLeaseDurationSeconds: 160
nodeStatusUpdateFrequency: 30s
containerLogMonitorInterval: 5m
X
export GOGC=400 GODEBUG=asyncpreemptoff=1
containerd -c "$dir/containerd.toml" &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
# `external` keeps the address that kubelet.sh registered: the host's end of the forwarded port.
until kubelet --config "$dir/kubelet.yaml" --kubeconfig /etc/kube/guest.kubeconfig --hostname-override "node-$n" --cloud-provider external \
  --housekeeping-interval 60s; do sleep 3; done
