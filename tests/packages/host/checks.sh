#!/usr/bin/env bash
# checks.sh PHASE|CHECK: the checks of run.sh, in its guest. Prints a line for each, and the trace of one that fails.
# shellcheck disable=SC2016,SC2317 # runs expand their own variables, and `check` calls functions by name
[ "$(< /proc/sys/kernel/hostname)" = causeway-guest ] || { echo "this script is for the guest only" >&2; exit 2; }
export DEBIAN_FRONTEND=noninteractive
cd /root || exit
config=/etc/causeway/node.toml
boot=$(< /proc/sys/kernel/random/boot_id)

# Never call this in a condition: that would turn off `set -e` inside it.
check() {
  (set -ex; "$1") > "trace.$1" 2>&1
  status=$?
  if [ $status = 0 ]; then echo "ok $1 (at $SECONDS s)"; return; fi
  echo "FAILED $1"
  { tail -n 25 "trace.$1"; journalctl --quiet --lines 10 --unit 'causeway*'; } | sed 's/^/    /'
}
# A check without which the rest of the phase is pointless.
require() { check "$1"; [ "$status" = 0 ] || exit 1; }
eventually() { local end=$((SECONDS + 400)); until "$@"; do [ $SECONDS -lt $end ] || return 1; sleep 3; done; }
not() { ! "$@"; }
fails_with() { if "${@:2}" > out 2>&1; then return 1; fi; cat out; grep -q "$1" out; }
ready() { curl -fso /dev/null http://127.0.0.1:7480/readyz && causeway task list >/dev/null; }
worker_is_ready() { causeway worker list | grep -w ready; }
run() { causeway run --no-workdir --timeout 10m --cpu 0.25 "${@:2}" -- bash -ec "$1"; }
submit() { run "$@" -q --detach -o name; }
process() { pgrep -fx "sleep $1"; }
as_user() { runuser -l user -c "$1"; }
# on POOL COMMAND...: opens only this pool, of `general` and `workers`, during the command.
on() {
  local other=general
  [ "$1" = workers ] || other=workers
  causeway pool cordon $other >&2
  "${@:2}"
  causeway pool uncordon $other >&2
}
set_up() { causeway setup --found --name shenzhen --city Shenzhen --start --wait 10m --timeout 10m; }

installs_and_starts() {
  [ "$(stat -fc %T /sys/fs/cgroup)" = cgroup2fs ]
  # Two stand-in GPUs, which behave like /dev/zero.
  install /dev/stdin /usr/bin/nvidia-smi <<'TOOL'
#!/bin/sh
printf 'GPU 0000:0%s:00.0\n Product Name : NVIDIA H800\n GPU UUID : GPU-%s\n Minor Number : %s\n' 0 0 0 1 1 1
TOOL
  printf 'c /dev/nvidia%s 0666 root root - 1:5\n' 0 1 ctl -uvm > /etc/tmpfiles.d/gpu.conf
  systemd-tmpfiles --create gpu.conf
  apt-get install -y /srv/causeway.deb
  set_up 2> summary || { cat summary; false; }
  systemctl is-enabled causeway
  systemctl is-active causeway
}
setup_names_the_gpus_and_chooses_outbound() {
  grep 'offers 2 x NVIDIA H800.*without a price' summary
  grep -x 'network = "outbound"' $config
}
doctor_passes() { eventually causeway doctor > out; cat out; grep 'cgroup v2' out; not grep 'isolation local' out; }
user_logs_in_without_an_address() {
  echo a-long-test-password | causeway user create user --password
  fails_with 'causeway login.*sudo' as_user 'causeway task list'
  echo a-long-test-password | as_user 'causeway login user'
  as_user 'causeway whoami' | grep -w user
}
run_is_isolated_and_limited() {
  run 'set -x; [ $UID -gt 65535 ]; [ ! -e /var/lib/causeway ]; set -- /dev/nvidia[0-9]; [ $# = 1 ]; : <> $1
    [ $(ulimit -l) = unlimited ]; cd /sys/fs/cgroup; read -r quota period < cpu.max; [ $((quota * 4)) = $period ]
    [ $(< pids.max) = 4096 ]' --gpus 1 --memory 256M --storage 1G
}
memory_limit_ends_with_oom() { fails_with 'reasons.md#oom' run 'dd if=/dev/zero of=/dev/null bs=200M count=1' --memory 32M; }
outbound_reaches_a_neighbour_but_not_the_host() {
  ip netns add neighbour
  ip link add own type veth peer name other netns neighbour
  ip address add 198.51.100.1/24 dev own
  ip -n neighbour address add 198.51.100.2/24 dev other
  ip link set own up
  ip -n neighbour link set other up
  mkdir www
  head -c 20M /dev/urandom > www/file
  # The resolver listens where systemd-resolved does.
  echo 'nameserver 127.0.0.53' > /etc/resolv.conf
  dnsmasq --listen-address=127.0.0.53 --bind-interfaces --no-resolv --address=/neighbour.test/198.51.100.2
  systemd-run --quiet busybox httpd -f -p 8000 -h /root/www
  systemd-run --quiet ip netns exec neighbour busybox httpd -f -p 8000 -h /root/www
  for host in 127.0.0.1 198.51.100.1 10.0.2.15 neighbour.test; do eventually curl -4fsI "http://$host:8000/file"; done
  findmnt -rno TARGET | grep -v ^/run/user > mounts
  run 'set -x; [ "$(curl -4fsS http://neighbour.test:8000/file | md5sum)" = "$SUM" ]
    for host in 127.0.0.1 198.51.100.1 10.0.2.15; do curl -sI http://$host:8000/file && exit 1; done; true' \
    --env "SUM=$(md5sum < www/file)"
  findmnt -rno TARGET | grep -v ^/run/user | diff mounts -
}
run_is_refused_without_its_network() {
  trap 'chmod +x /usr/bin/slirp4netns' EXIT
  chmod -x /usr/bin/slirp4netns
  refused 'not installed: slirp4netns'
}
run_is_refused_without_its_cgroup() {
  trap 'echo max > /sys/fs/cgroup/causeway/cgroup.max.descendants' EXIT
  echo 0 > /sys/fs/cgroup/causeway/cgroup.max.descendants
  refused 'failed to create a cgroup'
}
refused() {
  task=$(submit 'sleep 7000')
  explains() { causeway task explain "$task" -o json | grep "$1"; }
  eventually explains "$1"
  not process 7000
  causeway task cancel --yes "$task" || true
}
run_continues_through_a_restart_and_a_stop() {
  task=$(submit 'trap "" TERM; setsid sleep 7001 & wait' --grace-period 2s)
  pid=$(eventually process 7001)
  systemctl daemon-reload
  systemctl restart causeway
  causeway task list
  systemctl stop causeway
  sleep 45
  group=/sys/fs/cgroup$(cut -d: -f3 "/proc/$pid/cgroup")
  grep 'frozen 0' "$group/cgroup.events"
  grep '^25000 ' "$group/cpu.max"
  systemctl start causeway
  eventually ready
  kill -0 "$pid"
  causeway task cancel --yes "$task"
  eventually not process 7001
}
links_work_with_landlock_abi_1() {
  trap 'rm /etc/ld.so.preload; systemctl restart causeway' EXIT
  echo /srv/landlock-abi1.so > /etc/ld.so.preload
  systemctl restart causeway
  eventually ready
  run 'mkdir a b; touch a/file; ln a/file b/file'
  causeway doctor | grep 'ABI 1'
}
worker_joins() {
  printf '[adapters.remote]\nlisten = "127.0.0.1:7491"\n' >> $config
  systemctl restart causeway
  eventually ready
  causeway worker invite --pool workers -o name | causeway worker join - --name one
  eventually worker_is_ready
}
tasks_are_acknowledged() {
  echo input > in.txt
  sync
  task=$(submit 'seq 20000 > result' --fetch result)
  causeway task wait "$task" --timeout 10m
  submit "[ \$(< /proc/sys/kernel/random/boot_id) != $boot ] || sleep 3000; grep input in.txt" --input in.txt
}
tasks_and_results_survive_a_power_cut() {
  eventually ready
  mapfile -t tasks < <(causeway task list -o name)
  causeway task wait "${tasks[0]}" --timeout 10m
  causeway task artifacts "${tasks[1]}" --output fetched
  seq 20000 | cmp - fetched/result
  [ -z "$(find /var/lib/causeway/runs -name request.json -empty)" ]
}
# start_saving NUMBER: a task that succeeds only if it is restored from a checkpoint that it saved after SIGTERM.
start_saving() {
  submit '[ ! -f state/final ] || exit 0; mkdir -p state; [ $(< /proc/sys/kernel/random/boot_id) = $BOOT ]
    trap "sleep 3; echo > state/final; exit 1" TERM; sleep $NUMBER & wait' \
    --checkpoint state --grace-period 60s --env "BOOT=$boot" --env "NUMBER=$1" >> saving
  eventually process "$1"
}
node_and_worker_start_tasks_with_checkpoints() {
  eventually worker_is_ready
  on general start_saving 7002
  on workers start_saving 7003
  [ -n "$(find /var/lib/causeway/runs -name state)" ]
  [ -n "$(find /var/lib/causeway-worker/runs -name state)" ]
}
tasks_resume_from_their_checkpoints() {
  eventually ready
  for task in $(< saving); do causeway task wait "$task" --timeout 10m; done
  rm saving
}
removal_leaves_no_process() {
  dpkg --remove causeway
  not process '700.'
  eventually not pgrep -f '^/usr/bin/causeway'
  not systemctl is-enabled causeway-worker
}
purge_keeps_the_configuration_and_the_data() {
  cp $config before
  dpkg --purge causeway
  cmp before $config
  [ -f /var/lib/causeway/api.key ]
  [ ! -e /etc/systemd/system/causeway-worker.service ]
  [ ! -L /etc/apparmor.d/causeway ]
}
a_new_installation_takes_over() { dpkg -i /srv/causeway.deb; set_up; }

old_release_starts() { apt-get install -y /srv/old.deb; set_up; }
upgrade_asks_nothing_and_keeps_the_runs() {
  submit 'sleep 7004 || true; echo done' > running
  pid=$(eventually process 7004)
  cp $config before
  apt-get install -y /srv/causeway.deb </dev/null
  [ "$(dpkg-query -Wf '${db:Status-Abbrev}' causeway)" = 'ii ' ]
  cmp before $config
  causeway config check $config > out 2>&1
  # From 0.3.0 on, `setup` chooses the pool's network.
  grep -E '^network = "(host|none|outbound)"' before || grep 'sets no `network`' out
  systemctl restart causeway causeway-worker
  eventually ready
  eventually worker_is_ready
  kill "$pid"
  causeway task wait "$(< running)" --timeout 10m
  causeway task logs "$(< running)" | grep -x 'done'
}
upgraded_worker_saves_at_a_shutdown() { systemctl show --property ExecStop causeway-worker | grep 'host shutdown'; }

rpm_installs_and_runs_a_task() {
  # Debian's RPM database knows nothing of what dpkg has installed.
  rpm --install --nodeps /srv/causeway.rpm
  rpm --verify --nodeps causeway
  set_up
  run true
}
rpm_upgrade_keeps_the_run() {
  submit 'sleep 7005'
  pid=$(eventually process 7005)
  rpm --reinstall --nodeps /srv/causeway.rpm
  systemctl is-active causeway
  kill -0 "$pid"
}
user_runs_a_node_without_root() {
  as_user 'causeway setup --found --name home --city Kyoto --address 127.0.0.1 --start --wait 10m'
  as_user 'causeway run --no-workdir --timeout 10m -- sh -ec "touch /tmp/x /dev/shm/x; test ! -e /home/user/.local"'
  pid=$(jq .pid /home/user/.local/share/causeway/node.json)
  # Only AppArmor 4 has the profile.
  [ ! -f /etc/apparmor.d/abi/4.0 ] || grep '^causeway ' "/proc/$pid/attr/current"
  kill "$pid"
}
rpm_removal_leaves_no_process() {
  rpm --erase causeway
  not process 7005
  eventually not pgrep -f '^/usr/bin/causeway'
  [ -f $config ]
  [ ! -L /etc/apparmor.d/causeway ]
}

case $1 in
  service)
    require installs_and_starts
    check setup_names_the_gpus_and_chooses_outbound
    check doctor_passes
    check user_logs_in_without_an_address
    check run_is_isolated_and_limited
    check memory_limit_ends_with_oom
    check outbound_reaches_a_neighbour_but_not_the_host
    check run_is_refused_without_its_network
    check run_is_refused_without_its_cgroup
    check run_continues_through_a_restart_and_a_stop
    check links_work_with_landlock_abi_1
    check worker_joins
    check tasks_are_acknowledged ;;
  after-power-cut)
    check tasks_and_results_survive_a_power_cut
    check node_and_worker_start_tasks_with_checkpoints ;;
  after-shutdown)
    check tasks_resume_from_their_checkpoints
    check node_and_worker_start_tasks_with_checkpoints
    check removal_leaves_no_process
    check purge_keeps_the_configuration_and_the_data
    require a_new_installation_takes_over
    check tasks_resume_from_their_checkpoints ;;
  upgrade)
    require old_release_starts
    check worker_joins
    check upgrade_asks_nothing_and_keeps_the_runs
    check upgraded_worker_saves_at_a_shutdown
    check removal_leaves_no_process
    check purge_keeps_the_configuration_and_the_data ;;
  rpm)
    require rpm_installs_and_runs_a_task
    check rpm_upgrade_keeps_the_run
    check user_runs_a_node_without_root
    check rpm_removal_leaves_no_process ;;
  *) check "$1" ;;
esac
