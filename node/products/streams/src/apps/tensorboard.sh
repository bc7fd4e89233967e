#!/bin/sh
# Usage: tensorboard.sh FOLDER TOKEN
# Starts TensorBoard for the folder unless it runs already, and prints its port and token. TensorBoard has no login, so
# it is served below a secret path: other runs may share the machine's loopback address.
dir=${TMPDIR:-/tmp}/causeway-tensorboard/$(printf %s "$1" | cksum | cut -d ' ' -f 1)
mkdir -p "$dir"

pid=$(cat "$dir/pid" 2>/dev/null)
if ! kill -0 "${pid:-none}" 2>/dev/null; then
  command -v tensorboard >/dev/null || exit 127
  : >"$dir/log"
  nohup tensorboard --logdir="$1" --host=127.0.0.1 --port=0 --path_prefix="/$2" --load_fast=false \
    >"$dir/log" 2>&1 </dev/null &
  pid=$!
  echo "$pid" >"$dir/pid"
fi

until grep -qs ' at http://127.0.0.1:' "$dir/log"; do
  kill -0 "$pid" 2>/dev/null || { tail -n 5 "$dir/log"; exit 1; }
  sleep 1
done
sed -n 's|.* at http://127.0.0.1:\([0-9]*\)/\([0-9a-f]*\)/.*|{"port": \1, "token": "\2"}|p' "$dir/log" | head -n 1
