#!/usr/bin/env bash
# disk.sh FOLDER PROGRAMS: builds the guest from the mirror that apt uses, with the kubelet and kube-proxy in PROGRAMS. Needs root.
set -euo pipefail
folder=$1 programs=$2
# shellcheck disable=SC2016 # apt expands this
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
packages=linux-image-cloud-amd64,systemd-sysv,udev,dbus,openssh-server,e2fsprogs,iproute2,procps,curl
packages+=,containerd,runc,crun,containernetworking-plugins,iptables,conntrack,dnsmasq-base,busybox-static

draft=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf --one-file-system "$draft"' EXIT
chmod 755 "$draft"
cd "$draft"
mmdebstrap --quiet --variant=essential --include="$packages" --dpkgopt=force-unsafe-io \
  bookworm root "deb ${mirror:-http://deb.debian.org/debian} bookworm main"

mkdir guest
ssh-keygen -q -t ed25519 -N '' -C guest -f guest/key
install -D -m 600 guest/key.pub root/root/.ssh/authorized_keys
install "$programs"/{kubelet,kube-proxy} root/usr/local/bin/
echo causeway-kubelets > root/etc/hostname
printf '127.0.0.1 localhost\n127.0.1.1 causeway-kubelets\n' > root/etc/hosts
echo '/dev/vda / ext4 defaults,discard 0 0' > root/etc/fstab
printf '[Match]\nDriver=virtio_net\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nLinkLocalAddressing=no\n' \
  > root/etc/systemd/network/guest.network
: > root/etc/resolv.conf
chroot root systemctl --quiet enable systemd-networkd
chroot root systemctl --quiet mask containerd systemd-networkd-wait-online e2scrub_{all.timer,reap} fstrim.timer

cp root/boot/vmlinuz-* guest/vmlinuz
cp root/boot/initrd.img-* guest/initrd.img
cp root/bin/busybox guest/
mkfs.ext4 -q -d root guest/base.img 200G # sparse
mv -T guest "$folder"
