#!/usr/bin/env bash
# Installs the locked npm packages of tests/counterparts/oidc, unless they are there already, and prints their folder.
#
#   scripts/npm.sh DIR   install below DIR, which should be outside the clone
set -euo pipefail
parent=$(realpath -m "${1:?name a folder to install into}")
cd "$(dirname "$0")/../tests/counterparts/oidc"

installed=$parent/npm-$(sha256sum package-lock.json | cut -c1-16)
mkdir -p "$parent"
exec 9>"$parent/npm.lock"
flock 9
if [ ! -d "$installed" ]; then
  staging=$(mktemp -d "$parent/npm-staging.XXXXXX")
  trap 'rm -rf "$staging"' EXIT
  mkdir "$staging/packages"
  cp package.json package-lock.json "$staging/packages"
  (cd "$staging/packages" && npm ci --include=dev --ignore-scripts --no-audit --no-fund --no-update-notifier --cache ../cache >&2)
  mv "$staging/packages" "$installed"
fi
printf '%s\n' "$installed"
