#!/usr/bin/env bash
# The cluster of slurm.sh as most sites offer one: an ordinary account behind OpenSSH with its defaults, no slurmrestd and no JWT.
# The accounts exist only in the daemons' mount namespace. `ssh -F $STATE/ssh/config USER@login` logs in with a key, and
# USER@login-2fa also asks for the password in $STATE/ssh/password.
export CAUSEWAY_SLURM_PORT=${CAUSEWAY_SLURM_SSH_PORT:-28817}
# Causeway's account, and one for each of two origins.
accounts=(causeway guest-north guest-south)
user=$(IFS=,; echo "${accounts[*]}")
# shellcheck source=scripts/backends/slurm.sh
source "$(dirname "$0")/slurm.sh"

ssh_port=$((port + 12))
second_factor_port=$((port + 13))

token_settings() { :; }

do_install() {
  [ "$(id -u)" -eq 0 ] || skip "slurmd needs root"
  apt_get munge slurm-wlm slurmdbd mariadb-server-core mariadb-client-core curl openssh-client
  "$root/scripts/sshd.sh" >/dev/null || skip "OpenSSH's server cannot be had"
}

# Changes to /etc and /run stay in this mount namespace.
cover_system_folders() {
  mount -t tmpfs -o mode=755 tmpfs /run
  mkdir /run/sshd /run/etc /run/etc-work
  mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work overlay /etc
  mkdir -p /etc/slurm
  ln -sf "$shared/slurm.conf" /etc/slurm/slurm.conf
}

create_accounts() {
  local keys=$STATE/ssh account home id=61000
  mkdir "$keys" "$shared/home"
  ssh-keygen -q -t ed25519 -N '' -C '' -f "$keys/key"
  head -c 12 /dev/urandom | base64 >"$keys/password"
  getent passwd sshd >/dev/null || useradd --system --no-log-init sshd

  for account in "${accounts[@]}"; do
    id=$((id + 1))
    home=$shared/home/$account
    # A package of Causeway may have made a user of this name.
    sed -i "/^$account:/d" /etc/passwd /etc/shadow /etc/group /etc/gshadow
    useradd --no-log-init --key UID_MAX=65000 --uid $id --create-home --home-dir "$home" --shell /bin/bash "$account"
    echo "$account:$(cat "$keys/password")" | chpasswd --crypt-method SHA512
    install -d -m 700 -o "$account" "$home/.ssh"
    install -m 600 -o "$account" "$keys/key.pub" "$home/.ssh/authorized_keys"
  done
}

start_sshd() {
  local keys=$STATE/ssh server
  server=$("$root/scripts/sshd.sh")
  ssh-keygen -q -t ed25519 -N '' -C '' -f "$keys/host_key"
  echo "login $(cat "$keys/host_key.pub")" >"$keys/known_hosts"
  cat >"$keys/sshd_config" <<CONF
ListenAddress 127.0.0.1:$ssh_port
ListenAddress 127.0.0.1:$second_factor_port
HostKey $keys/host_key
PidFile $STATE/run/sshd.pid
AllowUsers ${accounts[*]}
Match LocalPort $second_factor_port
  AuthenticationMethods publickey,password
CONF
  cat >"$keys/config" <<CONF
Host login
  Port $ssh_port
Host login-2fa
  Port $second_factor_port
Host login login-2fa
  HostName 127.0.0.1
  HostKeyAlias login
  IdentityFile $keys/key
  IdentitiesOnly yes
  UserKnownHostsFile $keys/known_hosts
CONF

  LD_LIBRARY_PATH=$server/usr/lib/$(uname -m)-linux-gnu \
    "$server/usr/sbin/sshd" -f "$keys/sshd_config" -E "$STATE/log/sshd.log" || die "sshd does not start; see $STATE/log"
  until_true 10 ssh -F "$keys/config" -o BatchMode=yes causeway@login sinfo || die "the login fails; see $STATE/log"
}

do_up() {
  do_down
  rm -rf "$STATE/state" "$STATE/db" "$STATE/ssh"
  unshare --mount "$0" up-in-namespace
}

do_test() {
  static_runner
  install -m 755 "$CAUSEWAY_RUNNER" "$STATE/shared/causeway-runner"
  # shellcheck disable=SC2086 # The scope is several words.
  (cd "$root" && CAUSEWAY_SLURM="$STATE" CAUSEWAY_BACKEND=$name \
    $CARGO test ${CARGO_SCOPE:---workspace} --test adapters -- slurm::a_slurm_conforms --ignored --nocapture)
}

if [ "${1:-}" = up-in-namespace ]; then
  configure
  cover_system_folders
  create_accounts
  start_cluster
  start_sshd
  say "$(slurmctld -V) is up: ssh -F $STATE/ssh/config causeway@login"
else
  verb "$@"
fi
