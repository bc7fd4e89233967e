#!/usr/bin/env bash
# Controls the guest whose files are in $GUEST. It has no outside network; SSH is forwarded on loopback.
#
#   guest.sh new IMAGE SHARE   give it a fresh disk from the folder IMAGE, and the folder SHARE as a read-only /srv
#   guest.sh boot              start it, and wait for SSH
#   guest.sh run [COMMAND]     run a command as root
#   guest.sh shut-down         shut it down in order
#   guest.sh cut               cut its power: it loses whatever it has not written to its disk
set -euo pipefail
qemu=$(dirname "$(realpath "$0")")/qemu.sh
: "${PORT:=21522}"
mkdir -p "${GUEST:?name the folder of the guest}"
cd "$GUEST"

is_running() { [ -f pid ] && grep -qsF "$PWD/pid" "/proc/$(< pid)/cmdline"; }

run() {
  ssh -F none -i image/key -p "$PORT" -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=error -o StrictHostKeyChecking=no \
    -o UserKnownHostsFile=/dev/null -o KexAlgorithms=curve25519-sha256 -o ConnectTimeout=60 root@127.0.0.1 "$@"
}

cut() {
  while is_running; do
    kill -KILL "$(< pid)" || true
    sleep 0.2
  done
}

# within SECONDS COMMAND...
within() {
  local end=$((SECONDS + $1))
  until "${@:2}"; do
    [ $SECONDS -lt $end ] || return 1
    sleep 1
  done
}

start() {
  : > console.log
  "$qemu" "$@" -smp 1 -m 3072 -nodefaults -display none -kernel image/vmlinuz -initrd image/initrd.img \
    -append "root=/dev/vda ro console=ttyS0 mitigations=off fsck.mode=skip ${KERNEL_ARGUMENTS:-}" -serial file:console.log \
    -drive file=disk.img,format=raw,if=virtio,cache=unsafe -drive file=share.img,format=raw,if=virtio,readonly=on \
    -netdev "user,id=net,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:$PORT-:22" -device virtio-net-pci,netdev=net,romfile= \
    -device virtio-rng-pci -pidfile "$PWD/pid" -daemonize
}

boot() {
  # Inside another virtual machine, /dev/kvm may open and yet boot nothing.
  if [ -f no-kvm ] || ! { start -accel kvm -cpu host && within 45 grep -q 'systemd' console.log; }; then
    [ -f no-kvm ] || echo "KVM does not boot the guest; emulating it" | tee no-kvm >&2
    cut
    start -accel tcg -cpu Westmere
  fi
  within 900 run 'systemctl is-system-running --wait >/dev/null; true' </dev/null 2>/dev/null \
    || { echo "the guest did not boot; see $PWD/console.log" >&2; return 1; }
}

is_off() { ! is_running; }

case $1 in
  new)
    cut
    ln -sfn "$2" image
    cp --sparse=always image/base.img disk.img
    rm -f share.img
    mkfs.ext4 -q -O ^has_journal -d "$3" share.img 4G >/dev/null ;;
  boot) boot ;;
  run) run "${@:2}" ;;
  shut-down)
    run systemctl poweroff </dev/null || true
    within 900 is_off || { echo "the guest did not shut down; see $PWD/console.log" >&2; exit 1; } ;;
  cut) cut ;;
  *) echo "unknown command $1" >&2; exit 2 ;;
esac
