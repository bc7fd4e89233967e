#!/bin/sh
# A `check_command` that reads the state of GPUd's daemon. See docs/operate/maintenance.md.
# Usage: gpud.sh [URL]. After a repair, `gpud set-healthy` clears a fault that the daemon remembers.
#
# `gpud scan` cannot serve as a check, because it exits with 0 whatever it finds.

# The daemon's certificate is self-signed.
states=$(curl --fail --silent --show-error --insecure --noproxy '*' --max-time 30 "${1:-https://localhost:15132}/v1/states") || exit 75

# `Degraded` means that workloads are not affected.
faults=$(printf %s "$states" | jq --raw-output '
    .[] | .component as $name | select($name | startswith("accelerator-"))
    | .states[]? | select(.health == "Unhealthy") | "\($name) failed: \(.reason)"') || exit 75

if [ -n "$faults" ]; then
    printf '%s\n' "$faults"
    exit 1
fi
