#!/usr/bin/env bash
# Slurm from Debian's packages: munge, slurmctld, eight slurmd (six with accelerators that are null devices) and slurmrestd, all
# on loopback, and slurmdbd over MariaDB, without which Slurm has no quotas.
# Jobs are executed for real, as root or as the user `daemon`. Nothing of it touches /etc/slurm. slurm24.sh sources it, with a newer release and no accounting,
# and slurm-ssh.sh, with sshd in place of slurmrestd.
source "$(dirname "$0")/common.sh"

port=${CAUSEWAY_SLURM_PORT:-26817}
api=${api:-openapi/v0.0.38}
accounting_api=${accounting_api-,openapi/dbv0.0.38}
# The unprivileged user, which every Debian has. run/jwt is root's token, and run/user.jwt this user's.
user=${user:-daemon}
export SLURM_CONF=$STATE/slurm.conf
[ -z "${release:-}" ] || PATH=$STATE/bin:$PATH

do_install() {
  [ "$(id -u)" -eq 0 ] || skip "slurmd needs root"
  if [ -n "${release:-}" ]; then install_release; return; fi
  # mariadb-install-db needs my_print_defaults from the client package. Jobs download the runner with curl.
  apt_get munge slurm-wlm slurmrestd slurm-wlm-jwt-plugin slurmdbd mariadb-server-core mariadb-client-core curl
}

token_settings() { printf '%s\n' AuthAltTypes=auth/jwt "AuthAltParameters=jwt_key=$STATE/state/jwt.key"; }

configure() {
  local host; host=$(hostname -s)
  mkdir -p "$STATE"/{run,state,log,dev}
  chmod 700 "$STATE"
  # What jobs need is in a folder that every user can read; $STATE is usually in root's home.
  shared=$(mktemp -d /tmp/causeway-slurm.XXXXXX)
  chmod 755 "$shared"
  mkdir -p "$shared"/spool/n{1..8}
  ln -sfn "$shared" "$STATE/shared"
  ln -sfn "$shared/slurm.conf" "$STATE/slurm.conf"
  SLURM_CONF=$shared/slurm.conf
  local n
  for n in 0 1 2 3 4 5 6 7; do [ -e "$STATE/dev/$n" ] || mknod "$STATE/dev/$n" c 1 3; done
  [ -f "$STATE/state/munge.key" ] || (umask 077; head -c 128 /dev/urandom >"$STATE/state/munge.key")
  [ -f "$STATE/state/jwt.key" ] || (umask 077; head -c 32 /dev/urandom >"$STATE/state/jwt.key")
  cat >"$SLURM_CONF" <<CONF
ClusterName=causeway
SlurmctldHost=$host(127.0.0.1)
SlurmUser=root
SlurmdUser=root
AuthType=auth/munge
AuthInfo=socket=$shared/munge.sock
$(token_settings)
CredType=cred/munge
CommunicationParameters=NoInAddrAny,NoCtldInAddrAny
SlurmctldPort=$port
SlurmctldPidFile=$STATE/run/slurmctld.pid
SlurmdPidFile=$STATE/run/slurmd.%n.pid
SlurmdSpoolDir=$shared/spool/%n
StateSaveLocation=$STATE/state
SlurmctldLogFile=$STATE/log/slurmctld.log
SlurmdLogFile=$STATE/log/slurmd.%n.log
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core_Memory
SchedulerType=sched/backfill
SchedulerParameters=sched_interval=1,bf_interval=1,batch_sched_delay=0,sched_min_interval=1,defer_batch
ReturnToService=2
SlurmdParameters=config_overrides
SlurmdTimeout=30
MinJobAge=300
KillWait=2
InactiveLimit=0
MaxJobCount=20000
GresTypes=gpu,npu,fpga
DefMemPerCPU=1000
Licenses=solver:2
NodeName=DEFAULT CPUs=64 Sockets=2 CoresPerSocket=32 ThreadsPerCore=1 RealMemory=512000 State=UNKNOWN
NodeName=n1 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 4)) Gres=gpu:nvidia_h100_80gb_hbm3:8 Feature=ib
NodeName=n2 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 5)) Gres=npu:ascend910b1:8 Feature=hwa910b1-8
NodeName=n3 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 6)) Gres=fpga:alveo_u280:8 Feature=xlu280-8
NodeName=n4 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 7)) Feature=cpu-64
NodeName=n5 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 8)) Feature=cpu-64
NodeName=n6 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 9)) Gres=gpu:a100_1g.10gb:4,gpu:a100_3g.40gb:1
NodeName=n7 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 10)) Gres=gpu:8 Feature=ib,l40s CoreSpecCount=4 MemSpecLimit=12000
NodeName=n8 NodeHostname=$host NodeAddr=127.0.0.1 Port=$((port + 11)) Gres=gpu:4
PartitionName=parts Nodes=n6 MaxTime=INFINITE State=UP OverSubscribe=NO
PartitionName=gpu Nodes=n[7-8] MaxTime=1-00:00:00 MaxNodes=1 State=UP OverSubscribe=NO
PartitionName=main Nodes=n[1-5] Default=YES MaxTime=01:00:00 State=UP OverSubscribe=NO
CONF
  # Newer releases need control groups unless they are disabled.
  [ -z "${release:-}" ] || echo CgroupPlugin=disabled >"$shared/cgroup.conf"
  cat >"$shared/gres.conf" <<CONF
AutoDetect=off
NodeName=n1 Name=gpu Type=nvidia_h100_80gb_hbm3 File=$STATE/dev/[0-7]
NodeName=n2 Name=npu Type=ascend910b1 File=$STATE/dev/[0-7]
NodeName=n3 Name=fpga Type=alveo_u280 File=$STATE/dev/[0-7]
NodeName=n6 Name=gpu Type=a100_1g.10gb File=$STATE/dev/[0-3]
NodeName=n6 Name=gpu Type=a100_3g.40gb File=$STATE/dev/4
NodeName=n7 Name=gpu File=$STATE/dev/[0-7]
NodeName=n8 Name=gpu File=$STATE/dev/[0-3]
CONF
}

# slurmdbd keeps accounts and limits, in a database that listens on a Unix socket only.
start_accounting() {
  cat >>"$SLURM_CONF" <<CONF
AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=127.0.0.1
AccountingStoragePort=$((port + 2))
AccountingStoragePass=$shared/munge.sock
AccountingStorageEnforce=limits,qos
AccountingStorageTRES=gres/gpu
CONF
  install -m 600 /dev/stdin "$shared/slurmdbd.conf" <<CONF
AuthType=auth/munge
AuthInfo=socket=$shared/munge.sock
$(token_settings)
CommunicationParameters=NoInAddrAny
DbdHost=localhost
DbdPort=$((port + 2))
SlurmUser=root
PidFile=$STATE/run/slurmdbd.pid
LogFile=$STATE/log/slurmdbd.log
StorageType=accounting_storage/mysql
StorageHost=localhost
StorageUser=root
CONF
  local database=(--no-defaults --user=root --datadir="$STATE/db" --innodb-flush-log-at-trx-commit=0 --innodb-log-file-size=32M)
  mariadb-install-db "${database[@]}" --skip-name-resolve >"$STATE/log/db.log" 2>&1 || die "cannot create the database; see $STATE/log"
  setsid mariadbd "${database[@]}" --skip-networking --socket="$STATE/db/sock" --pid-file="$STATE/run/db.pid" \
    >>"$STATE/log/db.log" 2>&1 </dev/null &
  until_true 60 test -S "$STATE/db/sock" || die "MariaDB does not listen; see $STATE/log"
  MYSQL_UNIX_PORT=$STATE/db/sock slurmdbd || die "slurmdbd does not start"
  until_true 60 sacctmgr -i add cluster causeway || die "slurmdbd does not answer; see $STATE/log"
  { sacctmgr -i add qos short MaxWall=00:30:00 && sacctmgr -i add account shared,guests &&
    sacctmgr -i add user $user account=shared,guests defaultaccount=shared qos=normal,short defaultqos=normal
  } >>"$STATE/log/db.log" 2>&1 || die "cannot create the accounts; see $STATE/log"
}

# Whether all nodes are idle.
idle() { [ "$(sinfo -h -t idle -o %D 2>/dev/null)" = 8 ]; }

start_cluster() {
  munged --force --socket="$shared/munge.sock" --key-file="$STATE/state/munge.key" --pid-file="$STATE/run/munged.pid" \
    --seed-file="$STATE/state/munge.seed" --log-file="$STATE/log/munged.log" || die "munged does not start"
  [ -n "${release:-}" ] || start_accounting
  slurmctld -c -f "$SLURM_CONF" || die "slurmctld does not start"
  local node
  for node in n{1..8}; do slurmd -N $node -f "$SLURM_CONF" || die "slurmd $node does not start"; done
  until_true 30 idle || die "the nodes do not become idle; see $STATE/log"
}

do_up() {
  do_down
  rm -rf "$STATE/state" "$STATE/db"
  configure
  start_cluster
  # one socket that needs no token, and one port that does
  SLURMRESTD_SECURITY=disable_user_check setsid slurmrestd -f "$SLURM_CONF" -a rest_auth/local -s "$api" \
    "unix:$STATE/run/rest.sock" >"$STATE/log/restd-unix.log" 2>&1 </dev/null & echo $! >"$STATE/run/restd-unix.pid"
  SLURM_JWT=daemon SLURMRESTD_SECURITY=disable_user_check setsid slurmrestd -f "$SLURM_CONF" -a rest_auth/jwt -s "$api$accounting_api" \
    "127.0.0.1:$((port + 1))" >"$STATE/log/restd-tcp.log" 2>&1 </dev/null & echo $! >"$STATE/run/restd-tcp.pid"
  until_true 10 test -S "$STATE/run/rest.sock" || die "slurmrestd does not listen; see $STATE/log"
  (umask 077; scontrol token username=root lifespan=86400 | sed 's/^SLURM_JWT=//' >"$STATE/run/jwt")
  (umask 077; scontrol token username=$user lifespan=86400 | sed 's/^SLURM_JWT=//' >"$STATE/run/user.jwt")
  say "$(slurmctld -V) is up: $(sinfo -h -o '%D nodes, %C cores')"
}

do_test() {
  static_runner
  install -m 755 "$CAUSEWAY_RUNNER" "$STATE/shared/causeway-runner"
  (cd "$root" && CAUSEWAY_SLURM="$STATE" CAUSEWAY_SLURM_PORT=$port CAUSEWAY_BACKEND=$name \
    $CARGO test ${CARGO_SCOPE:---workspace} --test adapters -- slurm:: --ignored --nocapture --test-threads 1 --skip g_short_tasks)
}

do_down() {
  local name
  for name in sshd restd-tcp restd-unix slurmd.n{1..8} slurmctld slurmdbd db munged; do stop_pid "$STATE/run/$name.pid"; done
  if [ -L "$STATE/shared" ]; then rm -rf "$(readlink "$STATE/shared")" "$STATE/shared" "$STATE/slurm.conf"; fi
}

# slurm-ssh.sh replaces some of these functions first.
[ "$name" = slurm-ssh ] || verb "$@"
