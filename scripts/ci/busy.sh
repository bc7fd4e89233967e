#!/usr/bin/env bash
# Usage: busy.sh COMMAND...   Runs a command while two loops compete with it for the processor.
set -euo pipefail

loops=()
trap 'kill "${loops[@]}"' EXIT
for _ in 1 2; do
  while :; do :; done &
  loops+=($!)
done

"$@"
