#!/usr/bin/env bash
# Stands in for cluster DNS: keeps the list of Services and named pods current for the guest's dnsmasq.
set -uo pipefail
# shellcheck source=scripts/backends/kubelet/env.sh
. "$(dirname "$0")/env.sh"

sent=
while sleep 3; do
  names=$(kubectl get services,endpointslices -A -o json | jq -r '
    .items[] | .metadata as $meta | ".\($meta.namespace).svc.cluster.local" as $domain
    | (.spec.clusterIP | select(. and . != "None") | "\(.) \($meta.name)\($domain)"),
      (.endpoints[]? | select(.hostname and .conditions.ready)
        | "\(.addresses[0]) \(.hostname).\($meta.labels["kubernetes.io/service-name"])\($domain)")') || continue
  if [ "$names" != "$sent" ] && guest 'cat > /run/names; systemctl kill -s HUP names' <<< "$names"; then sent=$names; fi
done
