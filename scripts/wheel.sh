#!/usr/bin/env bash
# Builds a wheel with the Python SDK and the client-only program as `causeway`, and prints its path.
# It takes GLIBC, PROFILE, PROGRAMS and DIST as scripts/package.sh does, and shares its build.
set -euo pipefail
ready=${PROGRAMS:+$(realpath -e "$PROGRAMS")}
dist=${DIST:+$(realpath -m "$DIST")}
cd "$(dirname "$0")/.."
export LC_ALL=C
staging=$(mktemp -d)
trap 'rm -rf "$staging"' EXIT

[ -n "$ready" ] || RUNNER=no scripts/package-programs.sh "$staging" causeway-client
strip -o "$staging/causeway" "${ready:-$staging}/causeway-client"
# pip refuses the wheel on a system whose glibc is older than this.
glibc=$(readelf --wide --version-info "$staging/causeway" | sed -n 's/.*Name: GLIBC_\([0-9]*\.[0-9]*\).*/\1/p' | sort -V | tail -n 1)
tools=$(scripts/python.sh)
CAUSEWAY_CLIENT=$staging/causeway CAUSEWAY_PLATFORM=manylinux_${glibc/./_}_$(uname -m) \
  "$tools/pip" wheel --quiet --no-deps --no-build-isolation --no-index --wheel-dir "$staging" sdk/python
wheel=$(basename "$staging"/*.whl)
install -D -m 644 -t "${dist:=$PWD/dist}" "$staging/$wheel"
echo "$dist/$wheel"
