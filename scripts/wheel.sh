#!/usr/bin/env bash
# Builds a wheel with the Python SDK and the client-only program as `causeway`, and prints its path. It compiles no part
# of the node. It takes GLIBC, PROFILE, PROGRAMS and DIST as scripts/package.sh does. The default TARGET is this machine.
#
#   TARGET=x86_64-pc-windows-gnu   needs MinGW-w64 (Debian: gcc-mingw-w64-x86-64-win32)
#   TARGET=aarch64-apple-darwin    or x86_64-apple-darwin; on Linux, needs cargo-zigbuild and Apple's SDK in SDKROOT
set -euo pipefail
ready=${PROGRAMS:+$(cd "$PROGRAMS" && pwd)}
dist=${DIST:+$(mkdir -p "$DIST" && cd "$DIST" && pwd)}
cd "$(dirname "$0")/.."
export LC_ALL=C
cache=${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}
: "${CARGO_TARGET_DIR:=${XDG_CACHE_HOME:-$HOME/.cache}/causeway/target}" "${PROFILE:=release}" "${dist:=$PWD/dist}"
export CARGO_TARGET_DIR
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT

die() { printf '%s\n' "wheel: $*" >&2; exit 1; }
need() { [ -n "$ready" ] || command -v "$1" >/dev/null || die "$1 is missing: $2"; }

# Prints the folder of the standard library's source, and fetches it from conda-forge on first use.
rust_source() {
  local version folder
  version=$(rustc --version | cut -d' ' -f2)
  folder=$cache/rust-src-$version
  if [ ! -e "$folder/lib/rustlib/src/rust/library/Cargo.toml" ]; then
    need micromamba "install it, or run \`rustup target add $TARGET\`"
    micromamba create --yes --quiet --no-deps --override-channels --channel conda-forge --prefix "$folder" \
      "rust-src=$version" >&2
  fi
  echo "$folder/lib/rustlib/src/rust/library"
}

# build_for_target SUBCOMMAND: builds the program with this subcommand of cargo, unless PROGRAMS has it.
build_for_target() {
  local options=(--locked --profile "$PROFILE" --package node-client --target "$TARGET" --config "profile.$PROFILE.strip=true")
  local folder=${ready:-$CARGO_TARGET_DIR/$TARGET/${PROFILE/#dev/debug}}

  if [ -z "$ready" ]; then
    if [ ! -d "$(rustc --print target-libdir --target "$TARGET")" ]; then
      echo "wheel: Rust has no standard library for $TARGET, so it is compiled too" >&2
      __CARGO_TESTS_ONLY_SRC_ROOT=$(rust_source)
      export RUSTC_BOOTSTRAP=1 __CARGO_TESTS_ONLY_SRC_ROOT
      options+=(-Zbuild-std)
    fi
    cargo "$1" "${options[@]}"
  fi
  install -m 755 "$folder/causeway-client${program#causeway}" "$staging/$program"
}

case $(uname -s) in
  Darwin) host=$(uname -m | sed s/arm64/aarch64/)-apple-darwin ;;
  *) host=$(uname -m)-unknown-linux-gnu ;;
esac
program=causeway
command -v cargo >/dev/null || die "cargo is missing: install Rust from https://rustup.rs"

case ${TARGET:=$host} in
  x86_64-pc-windows-gnu)
    need x86_64-w64-mingw32-gcc "install MinGW-w64 (Debian: gcc-mingw-w64-x86-64-win32)"
    program=causeway.exe platform=win_amd64
    build_for_target build
    ;;
  aarch64-apple-darwin | x86_64-apple-darwin)
    export MACOSX_DEPLOYMENT_TARGET=13.0
    platform=macosx_13_0_$(sed 's/-.*//; s/aarch64/arm64/' <<< "$TARGET")
    if [[ $host == *-darwin ]]; then
      build_for_target build
    else
      need cargo-zigbuild "run \`pip install cargo-zigbuild\`"
      [ -n "$ready" ] || [ -d "${SDKROOT:-}" ] || die "the client links Apple's Security framework: set SDKROOT, or build on a Mac"
      build_for_target zigbuild
    fi
    ;;
  "$host")
    [ -n "$ready" ] || PROFILE=$PROFILE PACKAGE=node-client RUNNER=no scripts/package-programs.sh "$staging" causeway-client
    strip -o "$staging/$program" "${ready:-$staging}/causeway-client"
    # pip refuses the wheel on a system whose glibc is older than this.
    glibc=$(readelf --wide --version-info "$staging/$program" | sed -n 's/.*Name: GLIBC_\([0-9]*\.[0-9]*\).*/\1/p' | sort -V | tail -n 1)
    platform=manylinux_${glibc/./_}_$(uname -m)
    ;;
  *) die "TARGET: $TARGET is not $host, x86_64-pc-windows-gnu, aarch64-apple-darwin or x86_64-apple-darwin" ;;
esac

# Hatchling takes the files named LICENSE* from the project's folder, so it works on a copy.
cp -R sdk/python "$staging/project"
scripts/licenses/collect.py causeway-client "$staging/project" --target "$TARGET"

python3 -m venv "$staging/tools"
"$staging/tools/bin/pip" install --quiet --disable-pip-version-check --constraint sdk/python/requirements-dev.txt hatchling >&2
(cd "$staging/project" && CAUSEWAY_CLIENT=$staging/$program CAUSEWAY_PLATFORM=$platform \
  "$staging/tools/bin/hatchling" build --target wheel --directory "$staging" >/dev/null)

wheel=$(basename "$staging"/*.whl)
mkdir -p "$dist"
install -m 644 "$staging/$wheel" "$dist"
echo "$dist/$wheel"
