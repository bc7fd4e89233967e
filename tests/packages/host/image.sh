#!/usr/bin/env bash
# image.sh FOLDER: builds a Debian guest with systemd from the mirror that apt uses. Needs root.
#
#   SUITE=trixie   another Debian release than 12
set -euo pipefail
folder=${1:?usage: image.sh FOLDER}
# shellcheck disable=SC2016 # apt expands this
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
mirror=${mirror:-http://deb.debian.org/debian}
packages=linux-image-cloud-amd64,systemd-sysv,udev,dbus,dbus-user-session,libpam-systemd,apparmor,openssh-server,e2fsprogs
packages+=,ca-certificates,slirp4netns,nftables,iproute2,procps,curl,jq,busybox-static,dnsmasq-base,rpm

mkdir -p "$(dirname "$folder")"
draft=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf --one-file-system "$draft"' EXIT
chmod 755 "$draft"
cd "$draft"
mmdebstrap --quiet --variant=minbase --architectures=amd64 --include="$packages" "${SUITE:-bookworm}" root "$mirror"

mkdir guest
ssh-keygen -q -t ed25519 -N '' -C guest -f guest/key
chroot root useradd --create-home --shell /bin/bash user
install -D -m 600 guest/key.pub root/root/.ssh/authorized_keys
echo causeway-guest > root/etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 causeway-guest\n' > root/etc/hosts
printf '/dev/vda / ext4 defaults 0 1\n/dev/vdb /srv ext4 ro 0 0\n' > root/etc/fstab
# `causeway setup` looks for a default route. QEMU drops whatever is sent along it.
printf '[Match]\nDriver=virtio_net\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nLinkLocalAddressing=no\n' \
  > root/etc/systemd/network/guest.network
: > root/etc/resolv.conf
: > root/etc/apt/sources.list
chroot root systemctl --quiet enable systemd-networkd
chroot root systemctl --quiet mask systemd-timesyncd apt-daily{,-upgrade}.timer e2scrub_{all.timer,reap} fstrim.timer

cp root/boot/vmlinuz-* guest/vmlinuz
cp root/boot/initrd.img-* guest/initrd.img
mkfs.ext4 -q -d root guest/base.img 24G
mv -T guest "$folder"
