#!/usr/bin/env bash
# Installs the pinned tools of sdk/python/requirements-dev.txt into a virtual environment, unless they are there already,
# and prints its folder of programs.
set -euo pipefail
pins=$(realpath "$(dirname "$0")/../sdk/python/requirements-dev.txt")
cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
venv=$cache/python-$(sha256sum <"$pins" | cut -c1-16)
mkdir -p "$cache"
exec 9>"$cache/python.lock"
flock 9
if [ ! -e "$venv/complete" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$pins" >&2
  touch "$venv/complete"
fi
printf '%s\n' "$venv/bin"
