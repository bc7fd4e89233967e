# shellcheck shell=sh
# An image may lack find and stat, so modes are read from ls. dash, bash and BusyBox all have ulimit -l.
# shellcheck disable=SC2012,SC3045
# Opens the accelerators of the run that executes it. Each line of output is a key, a space and a value.
echo "machine $(uname -n)"
echo "system $(uname -srm), $(id)"
echo "locked $(ulimit -l)"
env | grep -E '^[A-Z_]+_VISIBLE_[A-Z]+=' | sort | sed 's/^/variable /'

# Sets $cause if the node cannot be opened. Nobody may write to some nodes, such as those that grant a MIG slice.
try() {
  cause='No such file or directory'
  [ -e "$1" ] || return 1
  case $(ls -lL "$1" | cut -c 2-10) in
    *w*) cause=$( (true <> "$1") 2>&1) ;;
    *) cause=$( (true < "$1") 2>&1) ;;
  esac
}
report() {
  if try "$1"; then echo "opened $1"; else echo "$2 $1: ${cause##*: } ($(ls -lLn "$1" 2>/dev/null | cut -d ' ' -f 1,3,4))"; fi
}

if [ -n "${CAUSEWAY_DEVICES:-}" ]; then
  echo "$CAUSEWAY_DEVICES" | tr , '\n' | while read -r node; do report "$node" denied; done
else
  # A platform may show the chips of other jobs, and deny them.
  for node in /dev/nvidia[0-9]* /dev/davinci[0-9]* /dev/cambricon_dev[0-9]* /dev/accel/accel[0-9]* /dev/dri/renderD*; do
    case $node in /dev/dri/*) [ -e /dev/kfd ] || continue ;; esac
    [ -c "$node" ] && report "$node" closed
  done
  for node in /dev/nvidiactl /dev/nvidia-uvm /dev/davinci_manager /dev/devmm_svm /dev/hisi_hdc /dev/kfd; do
    [ -c "$node" ] && report "$node" denied | sed 's/^opened/control/'
  done
fi

PATH=$PATH:/usr/local/nvidia/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/opt/rocm/bin:/usr/local/Ascend/driver/tools
for tool in 'nvidia-smi -L' 'npu-smi info' 'amd-smi list' hy-smi cnmon mx-smi; do
  command -v "${tool%% *}" > /dev/null || continue
  if text=$($tool 2>&1); then key=tool; else key=failed; fi
  printf '%s: %s\n' "$tool" "$text" | head -n 60 | sed "s/^/$key /"
done
# Keeps the chips, so that the other runs of this check go to other machines.
sleep "${1:-0}"
