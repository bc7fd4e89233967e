#!/usr/bin/env bash
# Kubernetes: a real etcd, apiserver, controller-manager and scheduler on loopback.
#   scripts/backends/kubernetes.sh install|up|test|down
# The programs come from conda-forge if micromamba, mamba or conda is installed, and otherwise from dl.k8s.io.
# The namespace `tasks` enforces the Pod Security level `restricted`. Pods are executed by causeway-pod-runner, the test kit's
# stand-in for kubelets. kubelet.sh has real ones, and takes its programs from here.
. "$(dirname "$0")/common.sh"

VERSION=1.34.3
KUBE=$STATE/$VERSION PARTS="kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy"
RUN=$STATE/run # data, certificates and logs of the running control plane
API_PORT=${API_PORT:-36443} ETCD_PORT=${ETCD_PORT:-32379} ETCD_PEER_PORT=${ETCD_PEER_PORT:-32380}
MANAGER_PORT=${MANAGER_PORT:-36257} SCHEDULER_PORT=${SCHEDULER_PORT:-36259}
KUBELET_PORT=${KUBELET_PORT:-36250}

by_conda() { # by_conda DIR: the programs into DIR/bin
  local tool
  for tool in micromamba mamba conda; do
    command -v $tool >/dev/null || continue
    say "downloads Kubernetes $VERSION from conda-forge by $tool"
    CONDA_PKGS_DIRS=$1/packages $tool create -y -q -p "$1/tree" --override-channels -c conda-forge \
      "kubernetes-server=$VERSION" "kubernetes-node=$VERSION" >"$1/log" 2>&1 \
      && { mkdir "$1/bin"; (cd "$1/tree/bin" && mv $PARTS "$1/bin"); return; }
    tail -n 3 "$1/log" >&2
  done
  return 1
}

by_release() { # by_release DIR: likewise
  local part url sum
  case $(uname -m) in x86_64) url=amd64 ;; aarch64) url=arm64 ;; *) return 1 ;; esac
  url=https://dl.k8s.io/release/v$VERSION/bin/linux/$url
  say "downloads Kubernetes $VERSION from $url"
  mkdir "$1/bin"
  for part in $PARTS; do
    sum=$(curl -fsSL --connect-timeout 10 "$url/$part.sha256") && curl -fsSL --connect-timeout 10 -o "$1/bin/$part" "$url/$part" || return 1
    echo "$sum  $1/bin/$part" | sha256sum --check --quiet || die "$url/$part does not match its checksum"
    chmod +x "$1/bin/$part"
  done
}

do_install() {
  mkdir -p "$STATE"
  exec 9>"$STATE/lock"; flock 9
  command -v etcd >/dev/null || apt_get etcd-server
  command -v openssl >/dev/null && command -v curl >/dev/null || apt_get openssl curl
  # for the download, which fails without them
  [ -d "$KUBE" ] || [ -s /etc/ssl/certs/ca-certificates.crt ] || [ ! -e /etc/debian_version ] || apt_get ca-certificates
  if [ ! -x "$KUBE/kube-proxy" ]; then
    local new=$STATE/new
    rm -rf "$new"; mkdir "$new"
    by_conda "$new" || by_release "$new" || skip "Kubernetes $VERSION cannot be downloaded from conda-forge (with micromamba, mamba or conda) or from dl.k8s.io"
    rm -rf "$KUBE"
    mv "$new/bin" "$KUBE"
    rm -rf "$new"
  fi
  ln -sfn "$VERSION" "$STATE/current"
  say "$("$KUBE/kube-apiserver" --version)"
}

start() { # start NAME CMD...: in the background, with its log and its pid
  local part=$1; shift
  setsid nohup "$@" >"$RUN/log/$part.log" 2>&1 &
  echo $! >"$RUN/pids/$part"
}

sign() { # sign NAME COMMON_NAME USAGE: a certificate of our own authority
  openssl req -newkey rsa:2048 -nodes -subj "$2" -keyout "$RUN/certs/$1.key" -out "$RUN/certs/$1.csr" 2>/dev/null
  printf 'subjectAltName=IP:127.0.0.1,IP:10.0.0.1,DNS:localhost,DNS:kubernetes.default.svc\nextendedKeyUsage=%s\nbasicConstraints=CA:FALSE\n' "$3" >"$RUN/certs/$1.ext"
  openssl x509 -req -in "$RUN/certs/$1.csr" -CA "$RUN/certs/ca.crt" -CAkey "$RUN/certs/ca.key" -CAcreateserial -days 3650 \
    -extfile "$RUN/certs/$1.ext" -out "$RUN/certs/$1.crt" 2>/dev/null
}

kubeconfig() { # kubeconfig NAME TOKEN
  cat >"$RUN/$1.kubeconfig" <<X
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://127.0.0.1:$API_PORT", certificate-authority: "$RUN/certs/ca.crt"}}]
users: [{name: u, user: {token: $2}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
X
  chmod 600 "$RUN/$1.kubeconfig"
}

api() { # api METHOD PATH [BODY]: as the administrator
  curl -sf --cacert "$RUN/certs/ca.crt" -K "$RUN/admin.curl" -X "$1" "https://127.0.0.1:$API_PORT$2" \
    ${3:+-H "Content-Type: application/$([ "$1" = PATCH ] && echo merge-patch+)json" --data-binary "$3"}
}

yaml() { # yaml FILE KIND: creates an RBAC object
  curl -sf --cacert "$RUN/certs/ca.crt" -K "$RUN/admin.curl" -H 'Content-Type: application/yaml' --data-binary "@$1" \
    "https://127.0.0.1:$API_PORT/apis/rbac.authorization.k8s.io/v1/$2" >/dev/null || die "$1 is refused"
}

node() { # node NAME RESOURCES LABELS, both JSON members beginning with a comma
  printf '{"name":"%s","labels":{"kubernetes.io/arch":"amd64","causeway.network/cpu-model":"INX8480P"%s},"capacity":{"cpu":"64","memory":"256Gi","ephemeral-storage":"1Ti","pods":"2000","hugepages-512Mi":"0"%s}}' "$1" "$3" "$2"
}

namespace() { # namespace NAME POD_SECURITY_LEVEL: with the plugin's role
  api POST /api/v1/namespaces '{"metadata":{"name":"'$1'","labels":{"pod-security.kubernetes.io/enforce":"'$2'"}}}' >/dev/null
  sed "s/namespace: tasks/namespace: $1/" "$RUN/rbac-2.yaml" >"$RUN/role.yaml"
  yaml "$RUN/role.yaml" "namespaces/$1/roles"
  api POST "/apis/rbac.authorization.k8s.io/v1/namespaces/$1/rolebindings" "$(binding Role)" >/dev/null
  until_true 60 api GET "/api/v1/namespaces/$1/serviceaccounts/default" || die "the namespace $1 has no service account"
}

binding() { # binding ROLE_KIND: for the plugin's user, and the service account with which tests get expiring tokens
  printf '{"metadata":{"name":"causeway-plugin"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"%s","name":"causeway-plugin"},
    "subjects":[{"kind":"User","name":"causeway-plugin"},{"kind":"ServiceAccount","name":"plugin","namespace":"default"}]}' "$1"
}

# Four GPUs of the node dra-0, as NVIDIA's DRA driver publishes them.
up_dra() {
  local number devices=
  for number in 0 1 2 3; do
    devices+=${devices:+,}'{"name":"gpu-'$number'","attributes":{"type":{"string":"gpu"},"productName":{"string":"NVIDIA L40S"}},"capacity":{"memory":{"value":"46068Mi"}}}'
  done
  api POST /apis/resource.k8s.io/v1/deviceclasses \
    '{"metadata":{"name":"gpu.nvidia.com"},"spec":{"selectors":[{"cel":{"expression":"device.driver == \"gpu.nvidia.com\""}}]}}' >/dev/null
  api POST /apis/resource.k8s.io/v1/resourceslices '{"metadata":{"name":"dra-0"},"spec":{"driver":"gpu.nvidia.com","nodeName":"dra-0",
    "pool":{"name":"dra-0","generation":1,"resourceSliceCount":1},"devices":['"$devices"']}}' >/dev/null
}

do_up() {
  do_down
  mkdir -p "$RUN"/{etcd,certs,log,pids,pods}; chmod 700 "$RUN"
  openssl genrsa -out "$RUN/certs/sa.key" 2048 2>/dev/null
  openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=causeway-backends -keyout "$RUN/certs/ca.key" -out "$RUN/certs/ca.crt" 2>/dev/null
  sign api /CN=kube-apiserver serverAuth
  sign plugin /CN=causeway-plugin clientAuth
  sign kubelet /CN=kubelet serverAuth
  sign kubelet-client /O=system:masters/CN=kube-apiserver-kubelet-client clientAuth
  local admin manager scheduler plugin
  admin=$(openssl rand -hex 24) manager=$(openssl rand -hex 24) scheduler=$(openssl rand -hex 24) plugin=$(openssl rand -hex 24)
  printf '%s,admin,admin,system:masters\n%s,system:kube-controller-manager,kcm\n%s,system:kube-scheduler,sched\n%s,causeway-plugin,causeway-plugin\n' \
    "$admin" "$manager" "$scheduler" "$plugin" >"$RUN/tokens.csv"
  printf '%s' "$plugin" >"$RUN/plugin.token"
  printf 'header = "Authorization: Bearer %s"\n' "$admin" >"$RUN/admin.curl"
  chmod 600 "$RUN/tokens.csv" "$RUN/plugin.token" "$RUN/admin.curl"
  kubeconfig admin "$admin"; kubeconfig manager "$manager"; kubeconfig scheduler "$scheduler"

  local peer=http://127.0.0.1:$ETCD_PEER_PORT client=http://127.0.0.1:$ETCD_PORT
  start etcd etcd --name n1 --data-dir "$RUN/etcd" --unsafe-no-fsync --listen-client-urls $client --advertise-client-urls $client \
    --listen-peer-urls $peer --initial-advertise-peer-urls $peer --initial-cluster n1=$peer
  until_true 30 curl -sf $client/health || die "etcd does not answer (see $RUN/log/etcd.log)"
  start apiserver "$KUBE/kube-apiserver" --etcd-servers=$client --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
    --secure-port=$API_PORT --service-cluster-ip-range=10.0.0.0/24 --endpoint-reconciler-type=none \
    --tls-cert-file="$RUN/certs/api.crt" --tls-private-key-file="$RUN/certs/api.key" --client-ca-file="$RUN/certs/ca.crt" \
    --cert-dir="$RUN/certs" --token-auth-file="$RUN/tokens.csv" --authorization-mode=Node,RBAC \
    --kubelet-certificate-authority="$RUN/certs/ca.crt" --kubelet-client-certificate="$RUN/certs/kubelet-client.crt" \
    --kubelet-client-key="$RUN/certs/kubelet-client.key" --kubelet-preferred-address-types=InternalIP \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file="$RUN/certs/sa.key" \
    --service-account-signing-key-file="$RUN/certs/sa.key"
  until_true 120 api GET /readyz || die "the apiserver does not answer (see $RUN/log/apiserver.log)"
  # Debian's etcd is too old for lists by watches
  start manager "$KUBE/kube-controller-manager" --kubeconfig="$RUN/manager.kubeconfig" --feature-gates=WatchListClient=false \
    --bind-address=127.0.0.1 --secure-port=$MANAGER_PORT --leader-elect=false --use-service-account-credentials=true \
    --service-account-private-key-file="$RUN/certs/sa.key" --root-ca-file="$RUN/certs/ca.crt" --cert-dir="$RUN/certs" \
    --controllers='*,-node-lifecycle-controller' --flex-volume-plugin-dir="$RUN/volume-plugins" --kube-api-qps=500 --kube-api-burst=1000
  start scheduler "$KUBE/kube-scheduler" --kubeconfig="$RUN/scheduler.kubeconfig" --feature-gates=WatchListClient=false \
    --bind-address=127.0.0.1 --secure-port=$SCHEDULER_PORT --leader-elect=false --cert-dir="$RUN/certs" \
    --kube-api-qps=500 --kube-api-burst=1000
  until_true 120 api GET /api/v1/namespaces/default/serviceaccounts/default || die "the controller-manager does nothing (see $RUN/log/manager.log)"

  # The plugin gets only the permissions of rbac.yaml.
  awk -v out="$RUN/rbac" 'BEGIN { n = 1 } /^---/ { n++; next } { print > (out "-" n ".yaml") }' "$root/configs/kubernetes/rbac.yaml"
  yaml "$RUN/rbac-1.yaml" clusterroles
  api POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings "$(binding ClusterRole)" >/dev/null
  api POST /api/v1/namespaces/default/serviceaccounts '{"metadata":{"name":"plugin"}}' >/dev/null
  namespace tasks restricted
  # Kueue's Workload kind without its controller, whose part the tests take
  api POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions '{"metadata":{"name":"workloads.kueue.x-k8s.io"},"spec":{
    "group":"kueue.x-k8s.io","scope":"Namespaced","names":{"kind":"Workload","plural":"workloads"},"versions":[{"name":"v1beta1",
    "served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object","x-kubernetes-preserve-unknown-fields":true}}}]}}' >/dev/null

  local gpu=',"nvidia.com/gpu.product":"NVIDIA-A100-SXM4-80GB"'
  cat >"$RUN/pod-runner.json" <<X
{"kubeconfig":"$RUN/admin.kubeconfig","dir":"$RUN/pods","port":$KUBELET_PORT,"certificate":"$RUN/certs/kubelet.crt",
 "key":"$RUN/certs/kubelet.key","clients":"$RUN/certs/ca.crt","nodes":[$(node cpu-0 "" ""),$(node cpu-1 "" ""),
 $(node gpu-0 ',"nvidia.com/gpu":"8"' "$gpu"),$(node mig-0 ',"nvidia.com/mig-1g.10gb":"14","nvidia.com/mig-2g.20gb":"7"' ',"causeway.network/class":"nva100s80-mig"'"$gpu"),
 $(node h200-0 ',"nvidia.com/gpu":"8","nvidia.com/hostdev":"8"' ',"nvidia.com/gpu.product":"NVIDIA-H200"'),
 $(node plain-0 ',"nvidia.com/gpu":"4"' ""),$(node dra-0 "" ""),
 $(node npu-0 ',"huawei.com/Ascend910":"16"' ',"node.kubernetes.io/npu.chip.name":"Ascend910"'),$(node fpga-0 ',"xilinx.com/fpga-xilinx_u250":"2"' "")]}
X
  start pod-runner "$BIN/causeway-pod-runner" "$RUN/pod-runner.json"
  until_true 30 sh -c "grep -q 'the pod runner is up' '$RUN/log/pod-runner.log'" || die "the pod runner does not start (see $RUN/log/pod-runner.log)"
  up_dra
  say "up: https://127.0.0.1:$API_PORT, KUBECONFIG=$RUN/admin.kubeconfig; pods run by causeway-pod-runner, the stand-in for kubelets"
}

do_test() {
  static_runner
  CAUSEWAY_KUBERNETES="$RUN" $CARGO test --workspace --test adapters -- kubernetes_real:: --ignored --nocapture --test-threads 1 --skip measure \
    --skip a_kubelet
}

do_down() {
  local part
  for part in pod-runner scheduler manager apiserver etcd; do stop_pid "$RUN/pids/$part"; done
  rm -rf "$RUN"
}

verb "$@"
