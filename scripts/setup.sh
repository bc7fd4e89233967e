#!/usr/bin/env bash
# Gets a fresh machine ready to build Causeway. Quick and silent when all is there; otherwise says what is missing and
# why it is needed, and installs it where that is allowed: with apt, or for building and packaging also with dnf.
#
#   scripts/setup.sh          install what is missing
#   scripts/setup.sh test     also what `make test` needs; likewise `soak`, `mix`, `lint`, `node`, `browser`, `package`, `image`, `helm`, `host` and `array`
#   scripts/setup.sh --check  only say what is missing; exit code 1 if anything is
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '%s\n' "setup: $*" >&2; }
die() { say "$@"; exit 1; }

[ "$(uname -s)" = Linux ] || die "Causeway's node runs on Linux (it uses namespaces, Landlock and cgroups). On another system use a Linux VM or container."

# ---- the Rust toolchain: the only thing we never install ourselves
min=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
command -v cargo >/dev/null || PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
command -v cargo >/dev/null && command -v rustc >/dev/null \
  || die "no Rust toolchain found. Install one from https://rustup.rs (version $min or newer), open a new shell, run this again."
have=$(rustc --version | cut -d' ' -f2)
oldest=$(printf '%s\n%s\n' "$min" "${have%%-*}" | sort -V | head -n1)
[ "$oldest" = "$min" ] || die "Rust $have is too old: $min or newer is needed. Run: rustup update stable"
for part in fmt clippy; do
  cargo "$part" --version >/dev/null 2>&1 || say "note: cargo $part is missing; 'make check' needs it (rustup component add ${part/fmt/rustfmt})"
done

# ---- system packages: what is looked for, the package that has it, and why
libclang() {
  [ -n "${LIBCLANG_PATH:-}" ] && return 0
  compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' >/dev/null && return 0
  compgen -G '/usr/lib/*/libclang*.so*' >/dev/null && return 0
  compgen -G '/usr/lib64/libclang*.so*' >/dev/null || compgen -G '/usr/lib/libclang*.so*' >/dev/null
}
missing=()
want() { # want PACKAGE "reason" test...
  local package=$1 reason=$2; shift 2
  "$@" >/dev/null 2>&1 || { missing+=("$package"); say "missing: $package ($reason)"; }
}
want make         "the targets of this Makefile"                       command -v make
want python3      "scripts/cargo.py, which calls cargo"                command -v python3
want gcc          "cc links every Rust program"                        command -v cc
want clang        "compiles RocksDB, in half of g++'s time"            command -v clang++
want g++          "the C++ standard library's headers for RocksDB"     sh -c 'ls -d /usr/include/c++/* || ls -d /usr/lib/gcc/*/*/include/c++'
want libclang-dev "libclang reads RocksDB's headers for the bindings"  libclang
case ${1:-} in
  test)    want xz-utils   "unpacks the data of earlier releases" command -v xz
           want slirp4netns "the outbound network of runs"        command -v slirp4netns
           want curl       "downloads the runner in its tests"    command -v curl
           want wget       "likewise"                             command -v wget
           want hledger    "checks the exported ledger"           command -v hledger
           want openssl    "the certificate of the mail tests"    command -v openssl
           want python3-aiosmtpd "the SMTP server of the mail tests" /usr/bin/python3 -c 'import aiosmtpd'
           want openssh-client "a program of the sandbox's tests"  command -v ssh
           want python3-paramiko "an SSH client of the tests"     /usr/bin/python3 -c 'import paramiko'
           want strace     "counts the forks and mounts of a run" command -v strace
           want rsync      "copies files into runs in the tests"  command -v rsync
           want python3    "the programs of the sandbox's tests"  test -x /usr/bin/python3 ;;&
  test | array)
           want podman     "pulls the images of the tests"        command -v podman
           want runc       "podman needs a runtime"               command -v runc
           want busybox-static "the content of those images"      sh -c 'test -x /bin/busybox && ! ldd /bin/busybox' ;;&
  array)   want bubblewrap "the sandbox that arrays are compared with" command -v bwrap
           want python3-venv "installs HyperQueue"                python3 -c 'import ensurepip' ;;
  lint)    want shellcheck "checks the shell scripts"             command -v shellcheck ;;
  host)    want mmdebstrap "builds the guest"                     command -v mmdebstrap
           want e2fsprogs  "makes its disks"                      command -v mkfs.ext4
           want openssh-client "runs commands in it"              command -v ssh ;;
esac
case ${1:-} in
  package | host) want binutils "strips and checks the programs"  command -v readelf
                  [[ ${FORMATS:-rpm} != *rpm* ]] || want rpm "builds the RPM" command -v rpmbuild ;;
esac
case ${1:-} in
  package | host | image | helm)
                  want nodejs "runs npm"                          command -v node
                  want npm "fetches the portal's packages, for their licences" command -v npm ;;
esac
case ${1:-} in
  image | helm) want binutils "strips the programs"               command -v strip
                want busybox-static "the image's shell"           command -v busybox
                want curl "the image's client of the Kubernetes API" command -v curl
                want ca-certificates "the image's authorities"    test -d /usr/share/ca-certificates/mozilla ;;&
  helm)         want podman "runs the pods"                       command -v podman
                want runc "podman needs a runtime"                command -v runc
                want python3 "the trial"                          command -v python3 ;;
esac
case ${1:-} in
  mix)         want python3 "the stand-in cloud and the service"   command -v python3 ;;&
  test | soak | mix)
               want nftables "the firewalls of runs and tests"     test -x /usr/sbin/nft
               want iproute2 "builds the networks of tests"        command -v ip
               want util-linux "creates their namespaces"          command -v unshare ;;
esac
case ${1:-} in
  test | lint) want python3-venv "the Python SDK's tests, ruff and mypy" python3 -c 'import ensurepip' ;;&
  test | lint | node)
               want nodejs "the portal, test fixtures and ESLint" command -v node
               want npm    "installs them"                            command -v npm ;;&
  test | browser)
               # Only Debian has the lighter build as a package.
               if grep -qsx ID=debian /etc/os-release; then browser=chromium-headless-shell; else browser=chromium; fi
               want "$browser" "the portal's browser tests"           command -v "${CHROMIUM:-$browser}"
               want fonts-wqy-microhei "Chinese text in those tests"  sh -c 'fc-list :lang=zh | grep -q .' ;;
esac
[ ${#missing[@]} -eq 0 ] && exit 0

if command -v apt-get >/dev/null; then
  installer=(apt-get install -y --no-install-recommends)
elif command -v dnf >/dev/null && [[ ${1:-package} =~ ^(package|--check)$ ]]; then
  installer=(dnf install -y)
  mapfile -t missing < <(printf '%s\n' "${missing[@]}" | sed 's/^g++$/gcc-c++/; s/^libclang-dev$/clang-devel/; s/^rpm$/rpm-build/')
else
  die "those are Debian's names. Install the same things with this system's package manager, then run this again."
fi
install="${installer[*]} ${missing[*]}"
[ "${1:-}" = --check ] && die "not ready. To install: sudo $install"
as_root=()
if [ "$(id -u)" -ne 0 ]; then
  if command -v sudo >/dev/null && { sudo -n true 2>/dev/null || [ -t 0 ]; }; then
    as_root=(sudo)
  else
    say "these packages need root, and neither root nor sudo is at hand. What to do instead:"
    say "  - ask whoever runs this machine for: $install"
    say "  - or build in a container: docker run --rm -it -v \"\$PWD:/src\" -w /src rust:$min bash -c 'make ring'"
    say "  - or, if a libclang is elsewhere (pip install libclang, conda), set LIBCLANG_PATH to its folder,"
    say "    and CXX_x86_64_unknown_linux_gnu=g++ to use the C++ compiler that is here."
    die "nothing was changed."
  fi
fi
say "installing with ${installer[0]}: ${missing[*]}"
log=$(mktemp); trap 'rm -f "$log"' EXIT
try_install() { "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive "${installer[@]}" "${missing[@]}" >"$log" 2>&1; }
try_install || { [ "${installer[0]}" = dnf ] || "${as_root[@]}" apt-get update -q >>"$log" 2>&1 || true; try_install; } \
  || { tail -n 20 "$log" >&2; die "${installer[0]} could not install them (its last lines are above). Fix that, or install by hand: sudo $install"; }
say "done"
