# shellcheck shell=sh
# Starts this server's share of a step's tasks. Names begin with _, because the tasks inherit the job's variables.
set +eu
fail() { echo "srun: $*" >&2; exit 1; }
item() { echo "$1," | cut -d, -f"$2"; }
_tasks=$SLURM_NTASKS _count='' _each='' _nodes='' _hosts='' _skip=0 _label='' _in=all _out='' _err='' _mode=''
_kill=${SLURM_KILL_BAD_EXIT:-0} _bind=$SLURM_GPU_BIND
while [ "${1#-}" != "$1" ]; do
  _option=$1 _value=
  shift
  case $_option in
    --) break ;;
    --*=*) _value=${_option#*=} _option=${_option%%=*} ;;
    -[EHIKklOQsuvXZ] | --label | --unbuffered | --kill-on-bad* | --exclusive | --exact | --over* | --pty | --quiet | \
      --verbose | --no-* | --preserve-env | --multi-prog | --whole | --propagate | --resv-ports | --contiguous | \
      --spread-job | --external-launcher | --container-mount-home | --container-remap-root | --container-writable) ;;
    -[ElOQsuvX]?*) set -- "-${_option#-?}" "$@"; _option=${_option%"${_option#-?}"} ;;
    --* | -?) [ $# -gt 0 ] || fail "$_option needs a value"; _value=$1; shift ;;
    *) _value=${_option#-?}; _option=${_option%"$_value"} ;;
  esac
  case $_option in
    -n | --ntasks) _count=$_value ;;
    -N | --nodes) _nodes=${_value%-*} ;;
    --ntasks-per-node | --tasks-per-node) _each=$_value; export SLURM_NTASKS_PER_NODE="$_value" ;;
    -c | --cpus-per-task) export SLURM_CPUS_PER_TASK="$_value" ;;
    --gpus-per-task) export SLURM_GPUS_PER_TASK="$_value" ;;
    -w | --nodelist) _hosts=$_value ;;
    -r | --relative) _skip=$_value ;;
    -K | --kill-on-bad-exit) _kill=${_value:-1} ;;
    -l | --label) _label=1 ;;
    -i | --input) _in=$_value ;;
    -o | --output) _out=$_value ;;
    -e | --error) _err=$_value ;;
    --open-mode) _mode=$_value ;;
    -D | --chdir) cd "$_value" || exit ;;
    --export) set -f; IFS=,; for _word in $_value; do case $_word in *=*) export "${_word?}" ;; esac; done; unset IFS; set +f ;;
    --gpu-bind) _bind=$_value; [ "$_bind" = none ] || echo "srun: ignored: $_option" >&2 ;;
    --multi-prog) fail "$_option is not available in an imported job" ;;
    -[uvQ] | --unbuffered | --verbose | --quiet | --jobid | --overlap) ;;
    *) echo "srun: ignored: $_option" >&2 ;;
  esac
done
[ $# -gt 0 ] || fail "no command given"
for _value in "${_count:-1}" "${_each:-1}" "${_nodes:-1}" "1$_skip"; do
  case $_value in 0* | *[!0-9]*) fail "the numbers of tasks and nodes must be positive, as in -n 4" ;; esac
done
if ! command -v "$1" >/dev/null && [ -f "$1" ]; then _word=./$1; shift; set -- "$_word" "$@"; fi

# Tasks are distributed in blocks, and the first servers get the remainder.
_hosts=$(item "${_hosts:-$SLURM_JOB_NODELIST}" $((_skip + 1))- | tr , ' ') _known=0
for _host in $_hosts; do
  case ,$SLURM_JOB_NODELIST, in *,"$_host",*) _known=$((_known + 1)) ;; *) fail "$_host is not a node of this job" ;; esac
done
_nodes=${_nodes:-$_known}
[ $((_nodes > 0 && _nodes <= _known)) = 1 ] || fail "the step needs more nodes than the job has"
[ -z "$_each" ] || _tasks=$((_each * _nodes))
_tasks=${_count:-${_tasks:-$_nodes}}
[ "$_nodes" -le "$_tasks" ] || _nodes=$_tasks
_base=$((_tasks / _nodes)) _more=$((_tasks % _nodes)) _node=0 _next=0 _here=0 _list=''
_self=$(item "$SLURM_JOB_NODELIST" $((${CAUSEWAY_RANK:-0} + 1)))
for _host in $_hosts; do
  [ $_node -lt "$_nodes" ] || break
  _share=$((_base + (_node < _more))) _list=$_list,$_host
  if [ "${1##*/}" = hostname ] && [ "$SLURM_JOB_NUM_NODES" -gt 1 ]; then
    for _word in $(seq $_share); do echo "$_host"; done # Every server needs this result.
  elif [ "$_host" = "$_self" ]; then
    _here=$_share _first=$_next SLURM_NODEID=$_node
  fi
  _node=$((_node + 1)) _next=$((_next + _share))
done
SLURM_STEP_ID=$(cat "${0%/*}/../last-step" 2>/dev/null)
until _step=${0%/*}/../step.${SLURM_STEP_ID:=0}; mkdir "$_step" 2>/dev/null; do
  [ -d "$_step" ] || fail "cannot create $_step"
  SLURM_STEP_ID=$((SLURM_STEP_ID + 1))
done
echo "$SLURM_STEP_ID" >"$_step/../last-step"
[ "$_here" -gt 0 ] || exit 0
SLURM_GTIDS=$(seq -s, "$_first" $((_first + _here - 1)))
SLURM_TASKS_PER_NODE=$(echo "$((_base + 1))(x$_more),$_base(x$((_nodes - _more)))" | sed 's/.*(x0),//; s/(x1)//g')
export SLURM_STEP_ID SLURM_STEPID="$SLURM_STEP_ID" SLURM_NTASKS="$_tasks" SLURM_NPROCS="$_tasks" SLURM_NODEID SLURM_GTIDS \
  SLURM_STEP_NUM_TASKS="$_tasks" SLURM_NNODES="$_nodes" SLURM_STEP_NUM_NODES="$_nodes" SLURM_STEP_NODELIST="${_list#,}" \
  SLURM_STEP_TASKS_PER_NODE="$SLURM_TASKS_PER_NODE" SLURM_LAUNCH_NODE_IPADDR="${CAUSEWAY_RANK0_ADDRESS:-127.0.0.1}" \
  SLURM_SRUN_COMM_HOST="${CAUSEWAY_RANK0_ADDRESS:-127.0.0.1}" SLURMD_NODENAME="$_self"
[ -z "$SLURM_JOB_GPUS" ] || export SLURM_STEP_GPUS="$SLURM_JOB_GPUS"
# Open MPI aborts if it sees this variable without Slurm's PMI, which a single task does not need.
if [ "$_tasks" = 1 ] && command -v ompi_info >/dev/null; then unset SLURM_STEP_ID; fi
# The tasks share the cores, unless the script has set the number of threads.
_cores=${SLURM_CPUS_PER_TASK:-$(((SLURM_CPUS_ON_NODE + _here - 1) / _here))}
if [ "$OMP_NUM_THREADS" = "$CAUSEWAY_SLURM_THREADS" ] && [ "${OMP_NUM_THREADS:-$_cores}" -ge "$_cores" ]; then
  export OMP_NUM_THREADS="$_cores"
fi

# Expands a file name pattern for one task.
file() {
  _word=$(printf '%s\n' "$SLURM_JOB_NAME" | sed 's/[\\&|]/\\&/g')
  printf '%s\n' "$1" | sed "s|%J|%j.%s|g; s|%j|$SLURM_JOB_ID|g; s|%s|$SLURM_STEPID|g; s|%[0-9]*t|$2|g; s|%n|$SLURM_NODEID|g
    s|%N|$_self|g; s|%A|${SLURM_ARRAY_JOB_ID:-$SLURM_JOB_ID}|g; s|%a|$SLURM_ARRAY_TASK_ID|g; s|%u|$USER|g; s|%x|$_word|g
    s|^none$|/dev/null|"
}
label() { while IFS= read -r _line || [ -n "$_line" ]; do printf '%s: %s\n' "$SLURM_PROCID" "$_line"; done; }
pids() { cat "$_step"/pid.* 2>/dev/null; }
tree() { while read -r _pid; do echo "$_pid"; grep -ls "^PPid:.$_pid$" /proc/[0-9]*/status | cut -d/ -f3 | tree; done; }
send() { while read -r _pid; do kill -s "$1" "$_pid" 2>/dev/null; done; }
# A trapped signal interrupts wait.
reap() { while _trapped=; wait "$1"; _status=$?; [ -n "$_trapped" ] && [ $_status -gt 128 ]; do :; done; }
task() {
  trap '_trapped=1; : >"$_step/terminated"' TERM
  export SLURM_PROCID="$1" SLURM_LOCALID=$(($1 - _first))
  shift
  _gpus=${SLURM_GPUS_PER_TASK##*:}
  if [ -n "$_gpus$SLURM_NTASKS_PER_GPU" ] && [ "$_gpus" != 0 ] && [ "$_bind" != none ]; then
    _at=$((SLURM_LOCALID * ${_gpus:=1} / ${SLURM_NTASKS_PER_GPU:-1})) _names="CUDA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES"
    [ -n "$CUDA_VISIBLE_DEVICES$HIP_VISIBLE_DEVICES" ] || _names=ROCR_VISIBLE_DEVICES
    for _name in SLURM_STEP_GPUS $_names; do
      eval "_value=\$$_name"
      [ -z "$_value" ] || export "$_name=$(item "$_value" $((_at + 1))-$((_at + _gpus)))"
    done
    # A run with AMD's GPUs may have no list.
    [ -n "$CUDA_VISIBLE_DEVICES$HIP_VISIBLE_DEVICES$ROCR_VISIBLE_DEVICES" ] || [ ! -e /dev/kfd ] ||
      export "HIP_VISIBLE_DEVICES=$(seq -s , "$_at" $((_at + _gpus - 1)))"
  fi
  case $_in in
    all | "$SLURM_PROCID") ;;
    *[!0-9]*) exec 9<"$(file "$_in" "$SLURM_PROCID")" || exit ;;
    *) exec 9</dev/null ;;
  esac
  [ -z "$_out" ] || exec >>"$(file "$_out" "$SLURM_PROCID")" 2>&1
  [ -z "$_err" ] || exec 2>>"$(file "$_err" "$SLURM_PROCID")"
  exec 7>&1 8>&2
  if [ -n "$_label" ] && mkfifo "$_step/out.$SLURM_PROCID" "$_step/err.$SLURM_PROCID"; then
    (trap '' TERM; label <"$_step/out.$SLURM_PROCID") &
    (trap '' TERM; label <"$_step/err.$SLURM_PROCID" >&2) &
    exec 7>"$_step/out.$SLURM_PROCID" 8>"$_step/err.$SLURM_PROCID"
  fi
  # shellcheck disable=SC2016
  "${BASH:-/bin/sh}" -c 'export SLURM_TASK_PID=$$; exec "$@"' srun "$@" <&9 >&7 2>&8 7>&- 8>&- 9<&- &
  # If a signal coincides with the task's end, bash may wait for all children, so the labellers must be able to end.
  exec 7>&- 8>&-
  echo $! >"$_step/pid.$SLURM_PROCID"
  [ ! -d "$_step/failed" ] || kill $!
  reap $!
  rm "$_step/pid.$SLURM_PROCID"
  [ $_status = 0 ] || echo "srun: task $SLURM_PROCID: exited with code $_status" >&2
  # During a cancellation, the other tasks keep their grace period.
  if [ $_status != 0 ] && [ "$_kill" != 0 ] && [ ! -e "$_step/terminated" ] && mkdir "$_step/failed" 2>/dev/null; then
    pids | tree | send TERM
    for _word in $(seq 30); do [ -n "$(pids)" ] || break; sleep 1; done
    pids | tree | send KILL
  fi
  wait
  exit $_status
}

_ids=$(seq "$_first" $((_first + _here - 1))) _jobs='' _worst=0
[ "$_mode" = append ] || for _id in $_ids; do
  for _name in "$_out" "$_err"; do [ -z "$_name" ] || true >"$(file "$_name" "$_id")" || exit; done
done
if [ "$_here" -gt 1 ] && [ "$_in" = all ]; then _in=$_step/input; cat >"$_in" || exit; fi
exec 9<&0
# A cancellation signals the tasks too, and they must not get SIGTERM twice.
trap '_trapped=1; sleep 1; [ -e "$_step/terminated" ] || { : >"$_step/terminated"; pids | send TERM; }' TERM
# shellcheck disable=SC2064
for _name in HUP INT USR1 USR2; do trap "_trapped=1; pids | send $_name" $_name; done
for _id in $_ids; do
  task "$_id" "$@" &
  _jobs="$_jobs $!"
done
for _job in $_jobs; do reap "$_job"; [ $_status -le $_worst ] || _worst=$_status; done
rm -f "$_step/input"
exit "$_worst"
