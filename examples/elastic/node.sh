#!/usr/bin/env bash
# Starts a stand-in cloud and a node that uses it, both on loopback, and runs until Ctrl-C. It needs python3, and `causeway`
# in PATH with `causeway-adapter-rest` beside it.
#
#   examples/elastic/node.sh NEW_FOLDER [FIRST_PORT]     uses three ports, by default from 24800
set -euo pipefail
here=$(dirname "$(realpath "$0")")
mkdir "${1:?give a folder that does not exist yet}"
work=$(realpath "$1")
port=${2:-24800}
programs=$(dirname "$(realpath "$(command -v causeway)")")
mkdir -m 700 "$work/plugins"
install -m 755 "$programs/causeway-adapter-rest" "$work/plugins/"

exec 3< <(exec python3 "$here/cloud.py" "$work/cloud")
cloud=$!
trap 'kill "$cloud" "${node:-}" 2>/dev/null; wait' EXIT
read -r cloud_port <&3

cat - "$here/pools.toml" >"$work/node.toml" <<TOML
[region]
name = "elastic-$port"

[data]
dir = "$work/data"

[http]
listen = "127.0.0.1:$port"

[mesh]
listen = ["/ip4/127.0.0.1/udp/$((port + 1))/quic-v1"]

[adapters.remote]
listen = "127.0.0.1:$((port + 2))"

[adapters.host]
plugins_dir = "$work/plugins"

[[adapters.plugin]]
name = "cloud"
path = "$work/plugins/causeway-adapter-rest"
sha256 = "sha256:$(sha256sum <"$work/plugins/causeway-adapter-rest" | cut -d' ' -f1)"
credentials = ["cloud/key"]
config = { rules = "$here/rules.toml", files_dir = "$work/files", url = "http://127.0.0.1:$cloud_port", insecure = true }
TOML
causeway init --config "$work/node.toml" --quiet >/dev/null
causeway vault put cloud/key --file "$work/cloud/key" --config "$work/node.toml"
causeway node --config "$work/node.toml" >"$work/node.log" 2>&1 &
node=$!
echo "The node's log is $work/node.log. In another terminal, run: export CAUSEWAY_CONTEXT=elastic-$port"
wait "$node"
