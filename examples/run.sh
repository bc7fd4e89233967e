#!/usr/bin/env bash
# Starts three regions and an image registry on loopback, runs the examples and checks their results.
#
#   examples/run.sh [finetune] [sweep] [container] [sbatch]   default: all
set -euo pipefail
here=$(realpath "$(dirname "$0")")
cache=${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}
PATH=${CAUSEWAY_BIN:-${CARGO_TARGET_DIR:-$cache/target}/debug}:$PATH
torch=${TORCH_ENV:-$cache/examples-env}
registry=127.0.0.1:${REGISTRY_PORT:-25000}
work=$(mktemp -d)
unset CAUSEWAY_ADDR CAUSEWAY_TOKEN CAUSEWAY_CONTEXT CAUSEWAY_PROJECT
export XDG_CONFIG_HOME=$work/config

say() { printf '\n== %s\n' "$*"; }
cw() { causeway --data-dir "$work/beijing" "$@"; }
field() { cw task get "$1" -o json | python3 -c "import json, sys; task = json.load(sys.stdin); print($2)"; }
until_true() { # SECONDS COMMAND...
  local end=$((SECONDS + $1)); shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt "$end" ] || { echo "timed out: $*" >&2; return 1; }
    sleep 0.3
  done
}

# A node, its supervisors and the registry all have their folder in their arguments. Runs die with their supervisors.
kill_below() { pkill -KILL -f -- "$1" || true; }
finish() {
  local code=$?
  kill_below "$work/"
  if [ $code = 0 ]; then rm -rf "$work"; else echo "failed; the nodes' logs are in $work" >&2; fi
}
trap finish EXIT

start_region() { # NAME SETUP_OPTION...
  local name=$1; shift
  causeway setup --name "$name" --city "$name" --address 127.0.0.1 --config "$work/$name.toml" --data-dir "$work/$name" -q "$@"
  CAUSEWAY_ADAPTERS__LOCAL__READABLE="[\"$torch\"]" CAUSEWAY_ADAPTERS__LOCAL__IMAGE_ENGINE=$work/podman \
    causeway node --config "$work/$name.toml" >"$work/$name.log" 2>&1 &
  disown
  until_true 60 causeway --data-dir "$work/$name" task list
}

start_regions() {
  printf '[[registry]]\nlocation = "%s"\ninsecure = true\n' "$registry" >"$work/registries.conf"
  cat >"$work/podman" <<SCRIPT
#!/bin/sh
CONTAINERS_REGISTRIES_CONF=$work/registries.conf exec podman --root $work/images --runroot $work/run --tmpdir $work/tmp \\
  --storage-driver vfs --events-backend none --cgroup-manager cgroupfs "\$@"
SCRIPT
  chmod +x "$work/podman"
  start_region beijing --found
  cw member invite --for dalian -q >"$work/dalian.token"
  start_region dalian --join "$work/dalian.token"
  cw member invite --for jinhua -q >"$work/jinhua.token"
  until_true 120 causeway --data-dir "$work/dalian" member approve jinhua &
  start_region jinhua --join "$work/jinhua.token"
  cw member list
}

finetune() {
  if [ ! -d "$torch" ]; then
    conda=$(command -v micromamba || command -v mamba || command -v conda) \
      || { echo "install micromamba, or set TORCH_ENV to a Python installation with torch and transformers" >&2; return 1; }
    "$conda" create -y -q -p "$torch" --override-channels -c conda-forge python=3.12 pytorch-cpu transformers
  fi
  cd "$work/examples/finetune"
  "$torch/bin/hf" download distilbert/distilgpt2 config.json model.safetensors tokenizer.json --local-dir model
  echo 'placement: { exclude_regions: [beijing] }' >>task.yaml
  cw task run task.yaml --env "PATH=$torch/bin:/usr/bin:/bin" -o name
  until_true 600 cw task checkpoint finetune
  local first second
  first=$(field finetune 'task["place"]["region"]')
  say "killing $first after: $(cw task logs finetune --stdout --tail 1)"
  kill_below "$work/$first"
  cw task wait finetune --timeout 20m
  second=$(field finetune 'task["place"]["region"]')
  [ "$second" != "$first" ]
  cw task artifacts finetune --output "$work/results"
  TRANSFORMERS_VERBOSITY=error "$torch/bin/python" check.py "$work/results"
}

sweep() {
  cd "$work/examples/sweep"
  cw task run sweep.yaml -o name
  cw task run best.yaml --wait --logs | tee best.txt
  grep -q 'best of 8: rate 0.125' best.txt
  cw task list
}

container() {
  cd "$work/examples/container"
  printf 'version: 0.1\nstorage: {filesystem: {rootdirectory: "%s"}}\nhttp: {addr: "%s"}\n' "$work/registry" "$registry" >registry.yml
  "$("$here/../scripts/registry.sh")" serve "$PWD/registry.yml" >"$work/registry.log" 2>&1 &
  disown
  mkdir -p root/bin
  cp /bin/busybox root/bin
  root/bin/busybox --list | grep -vx busybox | xargs -I NAME ln -s busybox root/bin/NAME
  tar -C root -c . | "$work/podman" import -q - "$registry/busybox:1.36"
  until_true 30 "$work/podman" push "$registry/busybox:1.36"
  sed "s|^image: |&$registry/|" task.yaml | cw task run - --wait --logs --output results
  [ "$(cat results/words.txt)" = "$(wc -w <../finetune/facts.txt)" ]
}

sbatch() {
  cd "$work/examples/sbatch"
  causeway task import pi.sbatch --output task.yaml
  cw task run task.yaml --wait --logs | tee pi.txt
  grep -q 'pi = 3.141593' pi.txt
}

[ $# -gt 0 ] || set -- sweep container sbatch finetune
for example; do
  [ "$example" != serve ] || { echo "run $here/serve/run.sh" >&2; exit 2; }
  [ -d "$here/$example" ] || { echo "there is no example $example" >&2; exit 2; }
done
cp -r "$here" "$work/examples"
start_regions
for example; do
  say "$example"
  "$example"
done
say "passed: $*"
