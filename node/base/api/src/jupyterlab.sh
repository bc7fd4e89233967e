#!/bin/sh
# Starts JupyterLab unless it runs already, and prints the file in which it describes itself. It chooses a free port and
# a random token.
dir=${TMPDIR:-/tmp}/causeway-jupyter
mkdir -p "$dir"
cd "$HOME" || exit

pid=$(cat "$dir/pid" 2>/dev/null)
if ! kill -0 "${pid:-none}" 2>/dev/null; then
  command -v jupyter-lab >/dev/null || exit 127
  rm -f "$dir"/jpserver-*.json
  JUPYTER_RUNTIME_DIR=$dir nohup jupyter-lab --no-browser --ip=127.0.0.1 --allow-root >"$dir/log" 2>&1 </dev/null &
  pid=$!
  echo "$pid" >"$dir/pid"
fi

until grep -qs '}' "$dir"/jpserver-*.json; do
  kill -0 "$pid" 2>/dev/null || { tail -n 5 "$dir/log"; exit 1; }
  sleep 1
done
cat "$dir"/jpserver-*.json
