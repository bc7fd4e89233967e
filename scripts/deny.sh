#!/usr/bin/env bash
# Checks the locked crates against deny.toml: their licences, their sources, and RustSec's advisories. It compiles nothing.
# If cargo-deny is not installed, it is fetched once from conda-forge into the cache folder, or else compiled.
#
#   CAUSEWAY_ADVISORIES=required   fail if the advisory database cannot be fetched; the default, `auto`, only warns
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '%s\n' "deny: $*" >&2; }

version=0.19.0
fetch_timeout_s=60
advisories=${CAUSEWAY_ADVISORIES:-auto}
case $advisories in auto | required) ;; *) say "CAUSEWAY_ADVISORIES is '$advisories'; use 'auto' or 'required'"; exit 2 ;; esac

if ! deny=$(command -v cargo-deny); then
  prefix=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")/cargo-deny-$version
  deny=$prefix/bin/cargo-deny
  if [ ! -x "$deny" ]; then
    if installer=$(command -v micromamba || command -v mamba || command -v conda); then
      "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "cargo-deny=$version" >&2
    else
      cargo install --locked --root "$prefix" "cargo-deny@$version" >&2
    fi
  fi
fi

check() { "$deny" --locked --workspace check --hide-inclusion-graph "$@"; }

# If an earlier copy of the database exists, cargo-deny ignores a failed fetch and reports success. So start without one.
CAUSEWAY_ADVISORY_FOLDER=$(mktemp -d)
export CAUSEWAY_ADVISORY_FOLDER
trap 'rm -rf "$CAUSEWAY_ADVISORY_FOLDER"' EXIT

if problem=$(GIT_TERMINAL_PROMPT=0 timeout --verbose --kill-after=5 "$fetch_timeout_s" "$deny" fetch db 2>&1 </dev/null); then
  check --disable-fetch licenses sources advisories
else
  check licenses sources
  printf '%s\n' "$problem" >&2
  say "advisories were NOT checked: their database cannot be fetched"
  [ "$advisories" = auto ]
fi
