#!/usr/bin/env bash
# Builds the OCI image that the Helm chart runs, without a daemon or a base image, and prints the path of its archive.
# BusyBox, curl, the shared libraries and the public CA certificates are copied from this machine, with the licences of
# their Debian packages.
#
#   PROGRAMS=FOLDER     use the programs in this folder as they are, and build nothing; they must be built from this commit
#   PROFILE=dev         build lightly optimised programs
#   IMAGE=NAME:TAG      the name in the archive (default: localhost/causeway:VERSION)
#   DIST=FOLDER         where to write the archive (default: dist)
set -euo pipefail
ready=${PROGRAMS:+$(realpath -e "$PROGRAMS")}
dist=${DIST:+$(realpath -m "$DIST")}
cd "$(dirname "$0")/.."
umask 022
export LC_ALL=C
: "${dist:=$PWD/dist}"

die() { printf '%s\n' "image: $*" >&2; exit 1; }
case $(uname -m) in
  x86_64) architecture=amd64 ;;
  aarch64) architecture=arm64 ;;
  *) die "$(uname -m) is neither x86_64 nor aarch64" ;;
esac
[[ ${IMAGE:-a:b} =~ ^[a-z0-9][-a-z0-9._:/]*:[-A-Za-z0-9._]+$ ]] || die "IMAGE: expected NAME:TAG, not $IMAGE"
for tool in busybox curl strip; do command -v $tool >/dev/null || die "$tool is missing: run scripts/setup.sh image"; done
if [ -n "$ready" ] || [ "${PROFILE:-}" = dev ]; then level=1; else level=6; fi
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT
base=$staging/base own=$staging/own blobs=$staging/oci/blobs/sha256
mkdir -p "$base"/{bin,etc/ssl/certs,tmp,var/lib/causeway} "$own/usr/bin" "$blobs"

programs=(causeway causeway-run-supervisor causeway-adapter-{slurm,kubernetes,openstack,vmware,rest})
if [ -n "$ready" ]; then
  runner_glibc=
  for program in "${programs[@]}" causeway-runner; do strip -o "$own/usr/bin/$program" "$ready/$program"; done
else
  runner_glibc=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
  GLIBC=system scripts/package-programs.sh "$own/usr/bin" "${programs[@]}"
  strip "$own"/usr/bin/*
fi
install packaging/causeway-pod "$own/usr/bin"
version=$("$own/usr/bin/causeway" --version | cut -d' ' -f2)

tools=("$(command -v busybox)" "$(command -v curl)")
install -t "$base/bin" "${tools[@]}"
for applet in $(busybox --list); do [ -e "$base/bin/$applet" ] || ln -s busybox "$base/bin/$applet"; done
# ldd fails for a static program.
mapfile -t libraries < <({ ldd "${tools[@]}" "$own"/usr/bin/causeway* 2>/dev/null || true; } | grep -o '/[^ ]* (0x' | cut -d' ' -f1 | sort -u)
for library in "${libraries[@]}"; do install -D "$library" "$base$library"; done
install -m 644 /etc/os-release "$base/etc"
# The machine's own bundle may hold private authorities.
awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$base/etc/ssl/certs/ca-certificates.crt"
echo 'causeway:x:65532:65532::/tmp:/bin/sh' >"$base/etc/passwd"
echo 'causeway:x:65532:' >"$base/etc/group"
echo 'hosts: files dns' >"$base/etc/nsswitch.conf"
chmod 1777 "$base/tmp" "$base/var/lib/causeway"

# Prints the Debian package that a file belongs to. Its database may have the path with or without /usr.
package_of() {
  local owners
  owners=$(dpkg-query --search "${1#/usr}" "/usr${1#/usr}" 2>/dev/null | grep -v '^diversion' || true)
  [ -n "$owners" ] || die "$1 belongs to no Debian package, so its licence is unknown"
  echo "${owners%%: *}"
}

# Each copied file brings its package's licence. Syft and other scanners find the packages' versions in status.d.
packages=$(for file in "${tools[@]}" "${libraries[@]}" /usr/share/ca-certificates/mozilla; do package_of "$file"; done | sort -u)
mkdir -p "$base/var/lib/dpkg/status.d"
for package in $packages; do
  copyright=/usr/share/doc/${package%:*}/copyright
  [ -s "$copyright" ] || die "$package has no licence text: reinstall it, so that $copyright exists"
  install -D -m 644 "$copyright" "$base$copyright"
  dpkg-query --status "$package" >"$base/var/lib/dpkg/status.d/${package%:*}"
done
# Debian's copyright files refer to these for the full texts.
cp -r /usr/share/common-licenses "$base/usr/share"

scripts/licenses/collect.py causeway "$staging/legal" --glibc "$runner_glibc" --image "$base"
install -D -m 644 -t "$own/usr/share/licenses/causeway" "$staging"/legal/LICENSE*
install -D -m 644 -t "$own/usr/share/causeway" "$staging/legal/sbom.cdx.json"

digest() { sha256sum | cut -c1-64; }
# blob TYPE [FIELDS]: stores standard input, and prints its descriptor.
blob() {
  local sum
  cat >"$staging/blob"
  sum=$(digest <"$staging/blob")
  mv "$staging/blob" "$blobs/$sum"
  printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s%s}' "$1" "$sum" "$(stat -c %s "$blobs/$sum")" "${2:-}"
}
archive() { tar --owner=0 --group=0 --numeric-owner --sort=name --mtime=@0 -C "$1" -c .; }
layers='' diff_ids=''
for tree in "$base" "$own"; do
  archive "$tree" >"$staging/layer"
  diff_ids+=${diff_ids:+,}\"sha256:$(digest <"$staging/layer")\"
  layers+=${layers:+,}$(gzip "-${level}n" <"$staging/layer" | blob layer.v1.tar+gzip)
done
config=$(blob config.v1+json <<JSON
{"architecture":"$architecture","os":"linux","rootfs":{"type":"layers","diff_ids":[$diff_ids]},
 "config":{"User":"65532:65532","Env":["PATH=/usr/bin:/bin","HOME=/tmp"],"Entrypoint":["causeway"],"WorkingDir":"/tmp",
  "Labels":{"org.opencontainers.image.title":"Causeway","org.opencontainers.image.version":"$version"}}}
JSON
)
name=${IMAGE:-localhost/causeway:$version}
manifest=$(printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":%s,"layers":[%s]}' "$config" "$layers" \
  | blob manifest.v1+json ",\"annotations\":{\"org.opencontainers.image.ref.name\":\"$name\",\"io.containerd.image.name\":\"$name\"}")
printf '{"schemaVersion":2,"manifests":[%s]}' "$manifest" >"$staging/oci/index.json"
printf '{"imageLayoutVersion":"1.0.0"}' >"$staging/oci/oci-layout"
mkdir -p "$dist"
archive "$staging/oci" >"$dist/causeway-$version-$architecture.oci.tar"
echo "$dist/causeway-$version-$architecture.oci.tar"
