#!/usr/bin/env bash
# Runs the program of the Windows wheel under Wine, against a real node on loopback. Needs root, Wine and MinGW-w64.
#
#   run.sh NODE_PROGRAM [CASE...]
#
#   WHEEL=FILE   a wheel to try; by default an unoptimised one is built
#   PORT=27480   the first of four ports
# shellcheck disable=SC2016,SC2317  # runs expand their own variables, and cases are called by name
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
program=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- paths line_ends invalid_names case_collisions large_files datasets entering workspaces logging_out
: "${PORT:=27480}"

die() { printf '%s\n' "windows: $*" >&2; exit 1; }
for tool in wine x86_64-w64-mingw32-gcc; do
  command -v $tool >/dev/null || die "$tool is missing (Debian: wine wine64 gcc-mingw-w64-x86-64-win32)"
done

work=$(mktemp -d)
chmod 755 "$work"
unset "${!CAUSEWAY_@}" XDG_CONFIG_HOME XDG_STATE_HOME DISPLAY
export LC_ALL=C.UTF-8 WINEPREFIX=$work/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe='

operator() { HOME=$work CAUSEWAY_NODES_DIR=$work/nodes "$program" --data-dir "$work/node" "$@"; }
client() { timeout 300 wine "$work/causeway.exe" "$@"; }

clean_up() {
  set +e
  for task in $(operator task list --state open -o name); do
    operator task cancel "$task" --yes --wait --timeout 30
  done
  [ -z "${node:-}" ] || { kill "$node" && wait "$node"; }

  wineserver --kill
  rm -rf "$work"
}
trap 'clean_up >/dev/null 2>&1' EXIT

# expect CODE TEXT ARGUMENTS...: the client exits with CODE and prints TEXT.
expect() {
  local wanted=$1 text=$2 code=0
  shift 2
  client "$@" 2>&1 | tee "$work/printed" || code=$?

  [ "$code" = "$wanted" ] || die "causeway $*: exit code $code instead of $wanted"
  grep -qF -- "$text" "$work/printed" || die "causeway $*: did not print $text"
}

holds() { [ "$(cat "$1")" = "$2" ] || die "$1 does not hold $2"; }

eventually() {
  for _ in $(seq 120); do
    "$@" >/dev/null 2>&1 && return
    sleep 1
  done
  die "timed out: $*"
}

install_client() {
  : "${WHEEL:=$(TARGET=x86_64-pc-windows-gnu PROFILE=dev DIST=$work "$here/../../../scripts/wheel.sh")}"
  python3 -m zipfile --extract "$WHEEL" "$work/wheel"
  cp "$work"/wheel/*.data/scripts/causeway.exe "$work"
  x86_64-w64-mingw32-gcc -shared -o "$work/bcryptprimitives.dll" "$here/random.c"

  mkdir "$WINEPREFIX"
  wineserver --persistent
  wine wineboot --init >"$work/wine.log" 2>&1
}

start_node() {
  operator setup --found --name dalian --city Dalian --config "$work/node.toml" \
    --address 127.0.0.1 --http-port "$PORT" --port $((PORT + 1))
  CAUSEWAY_NODES_DIR=$work/nodes "$program" node --config "$work/node.toml" >"$work/node.log" 2>&1 &
  node=$!
  eventually operator project create vision
}

log_in() {
  printf 'correct 马 battery\r\n' | expect 0 alice@dalian login alice --invitation "$(operator project invite vision -q)"
  test -f "$WINEPREFIX"/drive_c/users/"$(id -un)"/.config/causeway/contexts.toml
}

paths() {
  mkdir -p src/cache ../elsewhere
  printf '#!/bin/sh\nmkdir -p out/模型 && cat src/数据.txt elsewhere/more >out/模型/sum && test ! -e src/cache\n' >src/fit
  printf 1 >src/数据.txt
  printf 2 >../elsewhere/more
  touch src/cache/old
  printf 'src/cache/\r\n' >.causewayignore

  expect 0 succeeded run --name fit --input 'C:\My work\elsewhere' --fetch ".\\out\\模型\\" -- '.\src\fit'
  holds out/模型/sum 12

  printf 'name: document\r\nworkdir: .\r\nrun: |\r\n  src/fit\r\n  true\r\noutputs: [out/]\r\n' >task.yaml
  expect 0 succeeded task run --wait '.\task.yaml' --input '..\elsewhere' --output 'results\new'
  holds results/new/out/模型/sum 12
}

line_ends() {
  printf '#!/bin/sh\r\necho started\r\n' >train.sh
  expect 7 'Windows line ends (CRLF)' run -- '.\train.sh'

  printf 'print(6 * 7, "steps")\r\n' >train.py
  expect 0 '42 steps' run -- python3 train.py
}

invalid_names() {
  cat >write.sh <<'SCRIPT'
mkdir out && cd out
for name in log-10:00 nul end. '..\..\x' 'what?'; do echo kept >"$name"; done
ln -s nul latest
long=$(printf '%0150d' 0)
mkdir -p "$long/$long" && echo deep >"$long/$long/file"
SCRIPT
  expect 0 'names that Windows does not allow' run --fetch out/ -- sh write.sh

  for name in log-10%3A00 %6Eul end%2E ..%5C..%5Cx what%3F; do
    holds "out/$name" kept
  done
  holds out/latest %6Eul
  holds out/0*/0*/file deep
}

case_collisions() {
  expect 1 'differ only in case' run --name twins --fetch out/ -- sh -c 'mkdir out; echo 1 >out/Model; echo 2 >out/model'
  test ! -e out

  client task artifacts twins 'out\model' --output one
  holds one/out/model 2
}

# A large file is a part of its own in an upload, and has a download that can be resumed.
large_files() {
  mkdir weights
  head -c 65M /dev/urandom >weights/old
  expect 0 succeeded run --fetch 'weights\new' -- cp 'weights\old' weights/new
  cmp weights/old weights/new
}

datasets() {
  mkdir -p sets/reviews/train
  echo good >sets/reviews/train/评论.txt
  head -c 17M /dev/urandom >sets/reviews/train/shard

  client data put reviews ".\\sets\\reviews\\"
  expect 0 good run --no-workdir --input data:reviews -- sh -c 'test -s reviews/train/shard && cat reviews/train/*.txt'

  # The second download finds the files in place.
  for _ in 1 2; do
    client data get reviews 'sets\copy'
    diff -r sets/reviews sets/copy
  done
}

entering() {
  echo served >page
  cat >serve.sh <<SCRIPT
python3 -m http.server --bind 127.0.0.1 $((PORT + 2)) &
until [ -e model ]; do sleep 1; done
echo trained
SCRIPT
  client run --detach --name long --fetch model -- sh serve.sh
  expect 3 served exec long -- sh -c 'cat page; exit 3'

  head -c 100000 /dev/urandom >bytes
  client exec -i long -- cat <bytes | cat >echoed
  cmp bytes echoed

  client port-forward long $((PORT + 3)):$((PORT + 2)) >forward.log 2>&1 &
  eventually curl --fail --noproxy '*' --max-time 10 --output fetched "http://127.0.0.1:$((PORT + 3))/page"
  holds fetched served

  client exec long -- sh -c 'echo weights >model'
  expect 0 trained attach long
  holds model weights
}

workspaces() {
  mkdir -p code/src data
  echo code >code/src/main
  echo rows >data/rows.csv

  client workspace create lab --size 64MiB --workdir '.\code' --input 'data\rows.csv'
  expect 0 rows exec lab -- cat src/main data/rows.csv
  client workspace delete lab --yes
}

logging_out() {
  client logout
  expect 4 'causeway login' ps
  printf 'correct 马 battery\r\n' | expect 0 alice@dalian login
}

install_client
start_node
log_in

failures=0
for name in "$@"; do
  folder="$WINEPREFIX/drive_c/My work/$name"
  mkdir -p "$folder"

  # In the background, because `set -e` has no effect inside a condition.
  (cd "$folder" && "$name") </dev/null &
  if wait $!; then
    echo "passed: $name"
  else
    echo "FAILED: $name"
    failures=$((failures + 1))
  fi
done
[ "$failures" = 0 ] || die "$failures of $# cases failed"
