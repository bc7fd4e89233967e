#!/usr/bin/env bash
# Builds a .deb, an RPM and a tarball for this machine's processor and glibc 2.28 or later, and prints their paths.
# `make package` installs what this needs. Only the RPM needs a packaging tool.
#
#   FORMATS="deb tar"   only these, of deb, rpm and tar
#   GLIBC=system        use this machine's compiler and glibc, and not those of conda-forge
#   PROFILE=dev         package lightly optimised programs
#   PROGRAMS=FOLDER     package the programs in this folder as they are, and build nothing; they must be built from this commit
#   DIST=FOLDER         where to write the packages (default: dist)
set -euo pipefail
ready=${PROGRAMS:+$(realpath -e "$PROGRAMS")}
dist=${DIST:+$(realpath -m "$DIST")}
cd "$(dirname "$0")/.."
umask 022
export LC_ALL=C
: "${dist:=$PWD/dist}" "${FORMATS:=deb rpm tar}"

die() { printf '%s\n' "package: $*" >&2; exit 1; }
for format in $FORMATS; do
  case $format in
    deb | tar) ;;
    rpm) command -v rpmbuild >/dev/null || die 'rpmbuild is missing: run scripts/setup.sh package, or pass FORMATS="deb tar"' ;;
    *) die "FORMATS: $format is not deb, rpm or tar" ;;
  esac
done
machine=$(uname -m)
case $machine in
  x86_64) debian_machine=amd64 ;;
  aarch64) debian_machine=arm64 ;;
  *) die "$machine is neither x86_64 nor aarch64" ;;
esac
if [ -n "$ready" ] || [ "${PROFILE:-}" = dev ]; then level=1; else level=6; fi
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT

# The tree that every package installs below a prefix: /usr, or /usr/local for the tarball.
tree=$staging/tree

# This comes first, so that a missing licence text does not wait for the build.
if [ -n "$ready" ]; then
  runner_glibc=
elif [ "${GLIBC:-}" = system ]; then
  runner_glibc=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
else
  runner_glibc=2.$(awk '$2 == "__GLIBC_MINOR__" { print $3 }' "$(scripts/toolchain.sh)/static-sysroot/usr/include/features.h")
fi
scripts/licenses/collect.py causeway "$staging/legal" --glibc "$runner_glibc"
install -D -m 644 -t "$tree/share/licenses/causeway" "$staging"/legal/LICENSE*
install -D -m 644 -t "$tree/share/causeway" "$staging/legal/sbom.cdx.json"

programs=(causeway causeway-demo causeway-run-supervisor causeway-adapter-{local,slurm,kubernetes,openstack,vmware,rest})
if [ -n "$ready" ]; then
  install -D -t "$tree/bin" "${programs[@]/#/$ready/}" "$ready/causeway-runner"
else
  scripts/package-programs.sh "$tree/bin" "${programs[@]}"
fi
strip "$tree"/bin/*

glibc=$(readelf --wide --version-info "$tree"/bin/* | sed -n 's/.*Name: GLIBC_\([0-9.]*\) .*/\1/p' | sort -V | tail -n 1)
libraries=$(readelf --wide --dynamic "$tree"/bin/* | sed -n 's/.*(\(NEEDED\|RPATH\|RUNPATH\)).*\[\(.*\)\]/\2/p' | sort -u)
others=$(grep -vE '^(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux[-a-z0-9]*)\.so\.[0-9]+$' <<< "$libraries" || true)
if [ -z "$ready" ] && [ "${GLIBC:-}" != system ]; then
  printf '%s\n' "$glibc" 2.28 | sort -CV || die "the programs need glibc $glibc, not 2.28"
  [ -z "$others" ] || die "the programs need more than glibc and libgcc: $others"
fi
echo "package: the programs need glibc $glibc or later" >&2

causeway=$tree/bin/causeway
version=$("$causeway" --version | cut -d' ' -f2)
completion() { "$causeway" completion "$1" | install -D -m 644 /dev/stdin "$tree/share/$2"; }
completion bash bash-completion/completions/causeway
completion zsh zsh/site-functions/_causeway
completion fish fish/vendor_completions.d/causeway.fish
"$causeway" man "$tree/share/man/man1" >&2
gzip -9n "$tree"/share/man/man1/*.1
install -D -m 644 -t "$tree/share/doc/causeway" README.md README.zh.md ARCHITECTURE.md BENCHMARKS.md CHANGELOG.md LICENSE \
  CONTRIBUTING.md SECURITY.md
cp -r docs configs "$tree/share/doc/causeway"
install -D -m 644 -t "$tree/share/causeway" packaging/apparmor
summary="joins regional data centres into one computing network"
description="The Causeway node and command line, plugins for Slurm, Kubernetes, OpenStack,
vSphere and REST APIs, and the static job runner."

# stage PREFIX UNIT: links the tree to PREFIX, and installs the unit below the folder UNIT.
stage() {
  mkdir -p "$(dirname "$1")"
  cp -al "$tree" "$1"
  install -D -m 644 -t "$2/lib/systemd/system" packaging/causeway.service
}
archive() { tar --owner=0 --group=0 --sort=name -C "$1" -c "$2" | gzip "-${level}n"; }

write_deb() {
  local root=$staging/deb/root control=$staging/deb/control file=$dist/causeway_${version}_$debian_machine.deb
  stage "$root/usr" "$root"
  mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
  # Minimal systems drop every other file in /usr/share/doc.
  { echo "The licences of the third-party software in this package are in /usr/share/licenses/causeway."; cat LICENSE; } \
    > "$root/usr/share/doc/causeway/copyright"
  install -D -t "$control" packaging/{postinst,prerm,postrm}
  cat > "$control/control" <<CONTROL
Package: causeway
Version: $version
Architecture: $debian_machine
Maintainer: The Causeway developers
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: libc6 (>= $glibc), libgcc-s1 | libgcc1, ca-certificates$([[ $others != *libstdc++* ]] || echo ', libstdc++6')
Recommends: slirp4netns, nftables
Section: net
Priority: optional
Description: $summary
 ${description//$'\n'/$'\n' }
CONTROL
  echo 2.0 > "$staging/deb/debian-binary"
  archive "$control" . > "$staging/deb/control.tar.gz"
  archive "$root" . > "$staging/deb/data.tar.gz"
  rm -f "$file"
  ar rcD "$file" "$staging"/deb/{debian-binary,control.tar.gz,data.tar.gz}
  echo "$file"
}

write_rpm() {
  local root=$staging/rpm/root file=causeway-$version-1.$machine.rpm
  stage "$root/usr" "$root/usr"
  # The scriptlets are those of the .deb. RPM passes the number of versions that remain installed.
  cat > "$staging/rpm/spec" <<SPEC
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w$level.gzdio
Name: causeway
Version: $version
Release: 1
Summary: $summary
License: $(sed -n 's/^license = "\(.*\)"/\1/p' Cargo.toml)
Requires: ca-certificates
Recommends: slirp4netns, nftables
%description
$description
%install
cp -al "$root/." %{buildroot}
%post
set -- configure
$(< packaging/postinst)
%preun
[ "\$1" = 0 ] && set -- remove
$(< packaging/prerm)
%postun
[ "\$1" = 0 ] && set -- purge
$(< packaging/postrm)
%files
/usr/bin/*
/usr/lib/systemd/system/*
/usr/share/causeway
/usr/share/bash-completion/completions/*
/usr/share/zsh/site-functions/*
/usr/share/fish/vendor_completions.d/*
%license /usr/share/licenses/causeway
%doc /usr/share/doc/causeway
%doc /usr/share/man/man1/*
SPEC
  rpmbuild -bb --quiet --define "_topdir $staging/rpm" --define "_dbpath $staging/rpm/db" "$staging/rpm/spec" >&2
  mv "$staging/rpm/RPMS/$machine/$file" "$dist"
  echo "$dist/$file"
}

write_tar() {
  local name=causeway-$version-$machine
  stage "$staging/$name" "$staging/$name"
  sed -i 's#/usr/bin/#/usr/local/bin/#' "$staging/$name/lib/systemd/system/causeway.service"
  archive "$staging" "$name" > "$dist/$name.tar.gz"
  echo "$dist/$name.tar.gz"
}

mkdir -p "$dist"
for format in $FORMATS; do "write_$format"; done
