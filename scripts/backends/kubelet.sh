#!/usr/bin/env bash
# Kubernetes with two real kubelets. Verbs as in common.sh.
# The control plane and a registry run on loopback. The nodes share one emulated guest, because a kubelet changes its machine's
# cgroups and sysctls. Each has containerd, cgroup v2 and a bridge network, and declares eight H800.
#
#   TRIALS="adapter disruptions chart"   what `test` runs; there is also `suite`, the conformance suite, which takes hours
# shellcheck source=scripts/backends/common.sh
. "$(dirname "$0")/common.sh"
# shellcheck source=scripts/backends/kubelet/env.sh
. "$here/kubelet/env.sh"
qemu=$root/tests/packages/host/qemu.sh

do_install() {
  local clients registry
  [ "$(uname -m)" = x86_64 ] || skip "the guest runs this machine's programs, and is x86_64"
  [ "$(id -u)" -eq 0 ] || skip "needs root to build the guest"
  apt_get mmdebstrap e2fsprogs openssh-client socat jq python3 binutils
  command -v busybox >/dev/null || apt_get busybox-static
  "$here/kubernetes.sh" install
  "$qemu" --version >/dev/null || skip "QEMU cannot be fetched"
  clients=$("$root/scripts/helm.sh") || skip "helm and kubectl cannot be fetched"
  registry=$(PATH=${PATH//$KUBE_DIR\/bin:/} "$root/scripts/registry.sh") || skip "the registry cannot be fetched"

  mkdir -p "$KUBE_DIR/bin"
  ln -sf "$CACHE"/kubernetes/current/kube-{apiserver,controller-manager,scheduler} "$clients"/{helm,kubectl} "$registry" "$KUBE_DIR/bin"
  if [ ! -d "$KUBE_DIR/guest" ]; then
    say "builds the guest's disk"
    "$here/kubelet/disk.sh" "$KUBE_DIR/guest" "$CACHE/kubernetes/current"
  fi
}

boot_guest() {
  local port network=user,id=net,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:$SSH-:22
  for port in $KUBELET $((KUBELET + 1)); do network+=,hostfwd=tcp:127.0.0.1:$port-:$port; done
  for port in $API $REGISTRY $GATEWAY; do network+=",guestfwd=tcp:$HOST:$port-cmd:socat -lf /dev/null - TCP:127.0.0.1:$port"; done
  TMPDIR=$RUN start_part guest "$qemu" -accel tcg -cpu Westmere -smp 1 -m 4096 -nodefaults -display none -serial file:console.log \
    -kernel ../guest/vmlinuz -initrd ../guest/initrd.img \
    -append "root=/dev/vda rw console=ttyS0 mitigations=off norandmaps init_on_alloc=0 audit=0 nowatchdog tsc=reliable quiet" \
    -drive file=../guest/base.img,format=raw,if=virtio,snapshot=on,discard=unmap \
    -netdev "$network" -device virtio-net-pci,netdev=net,romfile= -device virtio-rng-pci
}

certificate() { # certificate NAME SUBJECT [OPTION...]
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj "$2" \
    -keyout "certs/$1.key" -out "certs/$1.crt" "${@:3}" 2>/dev/null
}

kubeconfig() { # kubeconfig ADDRESS
  cat <<X
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://$1:$API", certificate-authority-data: $(base64 -w0 certs/ca.crt)}}]
users: [{name: u, user: {client-certificate-data: $(base64 -w0 certs/admin.crt), client-key-data: $(base64 -w0 certs/admin.key)}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
X
}

start_control_plane() {
  local signed=(-CA certs/ca.crt -CAkey certs/ca.key -addext basicConstraints=CA:FALSE)
  certificate ca /CN=causeway-kubelets
  certificate api /CN=api "${signed[@]}" -addext "subjectAltName=IP:127.0.0.1,IP:$HOST,IP:10.96.0.1,DNS:kubernetes.default.svc"
  certificate admin /O=system:masters/CN=admin "${signed[@]}"
  kubeconfig 127.0.0.1 >admin.kubeconfig
  kubeconfig "$HOST" >guest.kubeconfig

  local client=http://127.0.0.1:$ETCD peer=http://127.0.0.1:$ETCD_PEER
  start_part etcd etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
  await curl -sf "$client/health"

  start_part apiserver kube-apiserver --etcd-servers "$client" --bind-address 127.0.0.1 --advertise-address "$HOST" --secure-port "$API" \
    --service-cluster-ip-range 10.96.0.0/24 --tls-cert-file certs/api.crt --tls-private-key-file certs/api.key \
    --client-ca-file certs/ca.crt --authorization-mode RBAC --kubelet-preferred-address-types InternalIP \
    --kubelet-client-certificate certs/admin.crt --kubelet-client-key certs/admin.key --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file certs/api.crt --service-account-signing-key-file certs/api.key
  await kubectl get --raw /readyz

  # Debian's etcd is too old for lists by watches, and an emulated kubelet may be silent for minutes.
  local common=(--kubeconfig admin.kubeconfig --secure-port 0 --leader-elect=false --feature-gates WatchListClient=false)
  start_part manager kube-controller-manager "${common[@]}" --service-account-private-key-file certs/api.key --root-ca-file certs/ca.crt \
    --flex-volume-plugin-dir "$RUN/flex" --node-monitor-grace-period 3m --node-startup-grace-period 20m
  start_part scheduler kube-scheduler "${common[@]}"
}

# The plugin gets only the permissions of rbac.yaml.
add_namespace() {
  kubectl create namespace tasks
  kubectl label namespace tasks pod-security.kubernetes.io/enforce=restricted
  kubectl create -f "$root/configs/kubernetes/rbac.yaml"
  kubectl -n tasks create serviceaccount causeway
  kubectl -n tasks create rolebinding causeway --role causeway-plugin --serviceaccount tasks:causeway
  kubectl create clusterrolebinding causeway --clusterrole causeway-plugin --serviceaccount tasks:causeway
  kubectl -n tasks create token causeway --duration 720h >plugin.token
}

# QEMU empties its caches at each switch between processes. Long time slices, and the nodes' timer slack, make those rarer.
tune_scheduler() {
  guest 'set -e
    cd /sys/kernel/debug/sched
    echo NO_WAKEUP_PREEMPTION > features
    echo none > preempt
    echo 200000000 > latency_ns
    echo 40000000 > min_granularity_ns'
}

start_nodes() {
  echo "HOST=$HOST REGISTRY=$REGISTRY KUBELET=$KUBELET" >settings
  cat >node@.service <<X
[Service]
ExecStart=unshare --mount --cgroup /etc/kube/node.sh %i
Delegate=yes
KillSignal=SIGKILL
TasksMax=infinity
LimitNOFILE=1048576
TimerSlackNSec=50ms
X
  register_node node-0
  register_node node-1
  await guest true
  tune_scheduler || say "cannot tune the guest's scheduler; pods will start more slowly"
  tar -c settings node@.service guest.kubeconfig -C certs ca.crt -C "$here/kubelet" node.sh | guest 'set -e
    mkdir -p /etc/kube
    tar -mxC /etc/kube
    cp /etc/kube/node@.service /etc/systemd/system/
    modprobe -a overlay br_netfilter
    iptables -t nat -A POSTROUTING -s 10.244.0.0/16 -d 10.0.2.0/24 -j MASQUERADE'
  power_on node-0
  power_on node-1
}

do_up() {
  do_down
  install -d -m 700 "$RUN" "$RUN/certs"
  cd "$RUN"
  boot_guest
  start_control_plane

  echo "{version: 0.1, storage: {filesystem: {rootdirectory: '$RUN/registry'}}, http: {addr: '127.0.0.1:$REGISTRY'}}" >registry.yaml
  start_registry
  "$here/kubelet/images.sh"

  add_namespace >/dev/null
  start_nodes >/dev/null
  say "up; source $here/kubelet/env.sh for kubectl, helm and \`guest COMMAND\`"
}

adapter_tests() { # adapter_tests FILTER...
  CAUSEWAY_KUBERNETES=$RUN CAUSEWAY_GUEST_GATEWAY=$HOST:$GATEWAY CAUSEWAY_RUNNER=$RUN/programs/causeway-runner \
    $CARGO test --workspace --test adapters -- --ignored --nocapture --test-threads 1 "$@"
}

do_test() {
  local program trial
  cd "$root"
  # Every pod downloads the runner, which the node finds beside itself.
  mkdir -p "$RUN/programs"
  for program in causeway causeway-runner causeway-adapter-kubernetes; do strip -o "$RUN/programs/$program" "$BIN/$program"; done

  for trial in ${TRIALS:-adapter disruptions chart}; do
    case $trial in
      adapter) adapter_tests kubernetes_real::suite::a_kubelet --skip passes_the_suite ;;
      suite) adapter_tests a_kubelet_passes_the_suite ;;
      disruptions) python3 -B tests/marathon/run.py --programs "$RUN/programs" --site kubelets --program light --each ;;
      chart) "$here/kubelet/chart.sh" "$BIN" ;;
      *) die "TRIALS: expected adapter, disruptions, chart or suite, not $trial" ;;
    esac
  done
}

do_down() {
  local file
  for file in "$RUN"/*.pid; do
    [ ! -f "$file" ] || stop_part "$(basename "$file" .pid)"
  done
  rm -rf "$RUN"
}

verb "$@"
