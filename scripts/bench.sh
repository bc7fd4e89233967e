#!/usr/bin/env bash
# Runs the measurements of BENCHMARKS.md: all of them, or those that are named. Results go to $OUT (target/bench) as JSON.
#
#   scripts/bench.sh                 # all, about forty minutes
#   scripts/bench.sh resolve place   # some
#   DURABILITY=quorum scripts/bench.sh decide place flood   # tasks that two other regions keep, too; `local`: the origin alone
set -euo pipefail
cd "$(dirname "$0")/.."
: "${CARGO_TARGET_DIR:=${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}"
export CARGO_TARGET_DIR
out=${OUT:-$CARGO_TARGET_DIR/bench}
mkdir -p "$out"

machine() {
  printf 'processor: %s, %s cores\n' "$(sed -n 's/^model name[[:space:]]*: //p' /proc/cpuinfo | head -n1)" "$(nproc)"
  printf 'memory: %s MiB\n' "$(awk '/MemTotal/ {print int($2 / 1024)}' /proc/meminfo)"
  printf 'kernel: %s\n' "$(uname -r)"
  # how long the disk takes to make 2 KiB durable, a hundred times
  local file; file=$(mktemp "$out/sync.XXXXXX")
  local begin end; begin=$(date +%s%N)
  dd if=/dev/zero of="$file" bs=2048 count=100 oflag=dsync 2>/dev/null
  end=$(date +%s%N); rm -f "$file"
  printf 'disk: %d us for each synced write of 2 KiB\n' $(((end - begin) / 100000))
}

shell_loop() { # the yardstick of `local`: the same program, started and waited for by a shell
  local n=500 begin end i
  begin=$(date +%s%N)
  for ((i = 0; i < n; i++)); do /bin/true & wait $!; done
  end=$(date +%s%N)
  printf '{"shell_loop_per_second": %d}\n' $((n * 1000000000 / (end - begin)))
}

run() {
  printf '\n== %s\n' "$1" >&2
  case $1 in
    # as tests, so that nothing but the benchmark itself is compiled: `cargo bench` has a profile of its own
    cpi)      scripts/cargo.py test --release --workspace --bench identifier -- --bench ;;
    conversion | negotiator) scripts/cargo.py test --release --workspace --bench "$1" -- --bench ;;
    close)    scripts/cargo.py test --release --workspace --bench close -- "${RECEIPTS:-1000000}" | tee "$out/close.json" ;;
    local)    shell_loop | tee "$out/shell-loop.json"; "$CARGO_TARGET_DIR/release/bench" local | tee "$out/local.json" ;;
    array)
      scripts/setup.sh array
      python3 -m venv "$out/hyperqueue" && "$out/hyperqueue/bin/pip" install --quiet hyperqueue==0.27.0
      PATH=$out/hyperqueue/bin:$PATH "$CARGO_TARGET_DIR/release/bench" array | tee "$out/array.json" ;;
    ring)
      local data; data=$(mktemp -d)
      "$CARGO_TARGET_DIR/release/causeway" lab up --delay 0 --keep 0 --data "$data" | tee "$out/ring.txt"; rm -rf "$data" ;;
    place | spread | decide | flood | thirty)
      "$CARGO_TARGET_DIR/release/bench" "$1" ${DURABILITY:+--durability "$DURABILITY"} | tee "$out/$1${DURABILITY:+-$DURABILITY}.json" ;;
    overload | overload-apart | access | billing | lists | million | resolve | idle | workers | swap | plugins | inventory | gossip | predict | available | fifty) "$CARGO_TARGET_DIR/release/bench" "$1" | tee "$out/$1.json" ;;
    *) echo "bench.sh: no measurement is named $1" >&2; exit 2 ;;
  esac
}

machine | tee "$out/machine.txt"
[ $# -gt 0 ] || set -- cpi conversion negotiator ring idle plugins inventory resolve million access decide place spread local array flood overload overload-apart swap gossip predict
for name in "$@"; do run "$name"; done
