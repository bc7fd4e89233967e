#!/usr/bin/env bash
# Builds dist/causeway_VERSION_ARCH.deb and dist/causeway-VERSION-ARCH.tar.gz with full optimisation. `make package` installs
# what this needs. The programs run on systems whose glibc is at least as new as this machine's.
#
#   PROFILE=dev   package the unoptimised programs, to try the packaging without a release build
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
: "${CARGO_TARGET_DIR:=${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}"
: "${PROFILE:=release}"
export CARGO_TARGET_DIR PROFILE

programs=(causeway causeway-demo causeway-adapter-{local,slurm,kubernetes,openstack,vmware,rest})
"${CARGO:-cargo}" build --locked --profile "$PROFILE" --workspace "${programs[@]/#/--bin=}"
runner=$(scripts/runner.sh)
built=$CARGO_TARGET_DIR/${PROFILE/#dev/debug}
version=$("$built/causeway" --version | cut -d' ' -f2)
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT
mkdir -p dist

# The tree that both packages install below a prefix: /usr for the .deb, /usr/local for the tarball.
name=causeway-$version-$(uname -m)
prefix=$staging/$name
install -D --strip -t "$prefix/bin" "${programs[@]/#/$built/}" "$runner"
completion() { "$built/causeway" completion "$1" | install -D -m 644 /dev/stdin "$prefix/share/$2"; }
completion bash bash-completion/completions/causeway
completion zsh zsh/site-functions/_causeway
completion fish fish/vendor_completions.d/causeway.fish
"$built/causeway" man "$prefix/share/man/man1"
gzip -9n "$prefix"/share/man/man1/*.1
install -D -m 644 -t "$prefix/share/doc/causeway" README.md README.zh.md ARCHITECTURE.md BENCHMARKS.md CHANGELOG.md LICENSE
cp -r docs configs "$prefix/share/doc/causeway"

root=$staging/debian/causeway
mkdir -p "$root/DEBIAN"
cp -r "$prefix" "$root/usr"
mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
cp LICENSE "$root/usr/share/doc/causeway/copyright"
install -D -m 644 packaging/causeway.service "$root/lib/systemd/system/causeway.service"
install -D -m 644 configs/node.toml "$root/etc/causeway/node.toml"
install -m 755 -t "$root/DEBIAN" packaging/postinst packaging/prerm
echo /etc/causeway/node.toml > "$root/DEBIAN/conffiles"
# dpkg-shlibdeps only runs in a folder that has a debian/control.
touch "$staging/debian/control"
depends=$(cd "$staging" && dpkg-shlibdeps -O "${programs[@]/#/$root/usr/bin/}")
architecture=$(dpkg --print-architecture)
cat > "$root/DEBIAN/control" <<CONTROL
Package: causeway
Version: $version
Architecture: $architecture
Maintainer: The Causeway developers
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: ${depends#shlibs:Depends=}, ca-certificates
Recommends: slirp4netns, nftables
Section: net
Priority: optional
Description: joins regional data centres into one computing network
 The Causeway node and command line, plugins for Slurm, Kubernetes, OpenStack,
 vSphere and REST APIs, and the static job runner.
CONTROL
dpkg-deb --root-owner-group --build "$root" "dist/causeway_${version}_$architecture.deb" >&2

sed 's#/usr/bin/#/usr/local/bin/#' packaging/causeway.service \
  | install -D -m 644 /dev/stdin "$prefix/lib/systemd/system/causeway.service"
tar --owner=0 --group=0 --sort=name -C "$staging" -czf "dist/$name.tar.gz" "$name"
ls -1 "dist/causeway_${version}_$architecture.deb" "dist/$name.tar.gz"
