#!/usr/bin/env bash
# `make test-host`: installs the packages in a Debian guest with systemd and cgroup v2, and runs checks.sh there. Needs root
# on an x86_64 Debian machine. Without DEB and PROGRAMS, it builds lightly optimised packages.
#
#   DEB=FILE RPM=FILE       test these packages; without RPM, the scenario `rpm` is left out
#   PROGRAMS=FOLDER         package and test these programs
#   OLD=path/to/causeway    the release to upgrade from, built from OLD_COMMIT; by default it is built now
#   SCENARIOS="upgrade"     only these, of service, upgrade and rpm; each starts with a fresh disk
#   SUITE=trixie            another Debian release than 12
#   KERNEL_ARGUMENTS=TEXT   for the guest's kernel
#   PORT=21522              the loopback port for the guest's SSH
set -euo pipefail
for name in DEB RPM PROGRAMS OLD; do [ -z "${!name:-}" ] || export "$name=$(realpath -e "${!name}")"; done
cd "$(dirname "$0")/../../.."
: "${CARGO_TARGET_DIR:=${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}" "${OLD_COMMIT:=$(< tests/released/last-release)}"
: "${GUEST:=$CARGO_TARGET_DIR/host}"
export GUEST
if [ -n "${DEB:-}" ] && [ -z "${RPM:-}" ]; then : "${SCENARIOS:=service upgrade}"; else : "${SCENARIOS:=service upgrade rpm}"; fi
image=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}/guest-${SUITE:-bookworm}")
share=$GUEST/share
results=$GUEST/results
guest=tests/packages/host/guest.sh
echo "scenarios: $SCENARIOS" >&2

# The old release's package, with its own unit, scripts and conffile, and only its main program.
package_old() {
  local root=$GUEST/old program=${OLD:-}
  [ -n "$program" ] || program=$(scripts/old-release.sh "$OLD_COMMIT")
  from_old() { git show "$OLD_COMMIT:$1" | install -D -m "$2" /dev/stdin "$root/$3"; }
  install -D --strip "$program" "$root/usr/bin/causeway"
  from_old packaging/causeway.service 644 lib/systemd/system/causeway.service
  from_old configs/node.toml 644 etc/causeway/node.toml
  from_old packaging/postinst 755 DEBIAN/postinst
  from_old packaging/prerm 755 DEBIAN/prerm
  echo /etc/causeway/node.toml > "$root/DEBIAN/conffiles"
  printf '%s\n' 'Package: causeway' "Version: $("$program" --version | cut -d' ' -f2)" 'Architecture: amd64' \
    'Maintainer: The Causeway developers' 'Description: an earlier release' > "$root/DEBIAN/control"
  dpkg-deb -Zgzip -z1 --root-owner-group --build "$root" "$share/old.deb" >/dev/null
  rm -r "$root"
}

# phase NAME: boots the guest and runs these checks. A lost connection is a failure too.
phase() {
  $guest boot
  { timeout 3600 $guest run "bash /srv/checks.sh $1" </dev/null || echo "FAILED $1 did not finish"; } | tee -a "$results"
}

rm -rf "$share"
mkdir -p "$share"
: > "$results"
[ -d "$image" ] || tests/packages/host/image.sh "$image"
if [ -z "${DEB:-}" ]; then
  packages=$(PROFILE=dev FORMATS="deb rpm" DIST=$GUEST/dist scripts/package.sh)
  { read -r DEB; read -r RPM; } <<< "$packages"
fi
cp "$DEB" "$share/causeway.deb"
[[ $SCENARIOS != *rpm* ]] || cp "${RPM:?the scenario rpm needs RPM=FILE}" "$share/causeway.rpm"
[[ $SCENARIOS != *upgrade* ]] || package_old
cp tests/packages/host/checks.sh "$share"
cc -shared -fPIC -O -o "$share/landlock-abi1.so" tests/packages/host/landlock-abi1.c

trap '$guest cut' EXIT
for scenario in $SCENARIOS; do
  $guest new "$image" "$share"
  phase "$scenario"
  if [ "$scenario" = service ]; then
    $guest cut
    phase after-power-cut
    $guest shut-down
    phase after-shutdown
  fi
done
awk '/^ok / { passed++ } /^FAILED / { failed++ }
  END { printf "%d passed, %d failed\n", passed, failed; exit failed || !passed }' "$results"
