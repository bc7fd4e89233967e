#!/usr/bin/env bash
# Starts three regions on loopback, serves a real model in two of them, kills one, and checks that the service keeps answering.
set -euo pipefail
cd "$(dirname "$0")"
cache=${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}
PATH=${CAUSEWAY_BIN:-${CARGO_TARGET_DIR:-$cache/target}/debug}:$PATH
llama=$(../../scripts/llama.sh)
port=${FIRST_PORT:-24700}
work=$(mktemp -d)
unset CAUSEWAY_ADDR CAUSEWAY_TOKEN CAUSEWAY_CONTEXT CAUSEWAY_PROJECT
export XDG_CONFIG_HOME=$work/config OPENAI_BASE_URL=http://127.0.0.1:$((port + 1))/openai/v1
declare -A nodes

say() { printf '\n== %s\n' "$*"; }
cw() { causeway --data-dir "$work/beijing" "$@"; }
ready_regions() {
  cw service status smol -o json |
    python3 -c 'import json, sys; print(*(r["region"] for r in json.load(sys.stdin)["replicas"] if r["state"] == "ready"))'
}
until_true() { # SECONDS COMMAND...
  local end=$((SECONDS + $1)); shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt "$end" ] || { echo "timed out: $*" >&2; return 1; }
    sleep 0.5
  done
}
descendants() { for child in $(pgrep -P "$1"); do echo "$child"; descendants "$child"; done; }

# Kills a node with its runs, as a power cut would.
kill_region() {
  # shellcheck disable=SC2046
  kill -KILL "${nodes[$1]}" $(descendants "${nodes[$1]}") 2>/dev/null || true
  unset "nodes[$1]"
}

finish() {
  local code=$?
  cw service down smol --yes --wait --timeout 30s || true
  for region in "${!nodes[@]}"; do kill_region "$region"; done
  if [ $code = 0 ]; then rm -rf "$work"; else echo "failed; the nodes' logs are in $work" >&2; fi
}
trap finish EXIT

start_region() { # NAME SETUP_OPTION...
  local name=$1; shift
  causeway setup --name "$name" --city "$name" --address 127.0.0.1 --port "$port" --http-port $((port + 1)) \
    --config "$work/$name.toml" --data-dir "$work/$name" -q "$@"
  port=$((port + 2))
  CAUSEWAY_ADAPTERS__LOCAL__READABLE="[\"$llama\", \"$llama/bin\"]" causeway node --config "$work/$name.toml" >"$work/$name.log" 2>&1 &
  nodes[$name]=$!
  disown
  until_true 60 causeway --data-dir "$work/$name" task list
}

start_region beijing --found
cw member invite --for dalian -q >"$work/dalian.token"
start_region dalian --join "$work/dalian.token"
cw member invite --for jinhua -q >"$work/jinhua.token"
until_true 120 causeway --data-dir "$work/dalian" member approve jinhua &
start_region jinhua --join "$work/jinhua.token"
has_pools() { [ "$(cw pool list | grep -c 'dalian\|jinhua')" -ge 2 ]; }
until_true 60 has_pools

say "serving in dalian and jinhua"
{ cat service.yaml; echo 'placement: { exclude_regions: [beijing] }'; } | cw service up - --wait --timeout 20m
[[ $(ready_regions) == *dalian* && $(ready_regions) == *jinhua* ]]
OPENAI_API_KEY=$(cw service key create smol example -q)
export OPENAI_API_KEY
"$llama/bin/python" ask.py 4

say "killing dalian"
kill_region dalian
"$llama/bin/python" ask.py 8
is_replaced() { [ "$(ready_regions)" = "jinhua jinhua" ]; }
until_true 600 is_replaced
cw service status smol
cw service usage smol
say passed
