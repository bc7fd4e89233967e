#!/bin/sh
# A `check_command` that reads the state of GPUd's daemon. See docs/operate/maintenance.md.
# Usage: gpud.sh [URL]. After a repair, `gpud set-healthy` clears a fault that the daemon remembers.
#
# `gpud scan` cannot serve as a check, because it exits with 0 whatever it finds.

# The daemon's certificate is self-signed.
states=$(curl --fail --silent --show-error --insecure --noproxy '*' --max-time 30 "${1:-https://localhost:15132}/v1/states") || exit 75

# These components report faults of the hardware. Others also call a setting unhealthy, such as persistence mode that is off.
required='["error-xid", "ecc", "remapped-rows"]'
optional='["error-sxid", "gpu-counts", "hw-slowdown", "nvlink", "fabric-manager", "infiniband"]'

# `Degraded` means that workloads are not affected.
faults=$(printf %s "$states" | jq --raw-output --argjson judged "[$required, $optional]" '
    .[] | .component as $name | select(any($judged[][]; "accelerator-nvidia-" + . == $name))
    | .states[]? | select(.health == "Unhealthy") | "\($name) failed: \(.reason)"') || exit 75

if [ -n "$faults" ]; then
    printf '%s\n' "$faults"
    exit 1
fi

# GPUd leaves out all of its accelerator components if it cannot list the GPUs, as after one has fallen off the bus.
missing=$(printf %s "$states" | jq --raw-output --argjson required "$required" '
    ($required | map("accelerator-nvidia-" + .))
    - [.[] | select(any(.states[]?; .health == "Healthy" or .health == "Degraded")) | .component] | join(", ")') || exit 75

if [ -z "$states" ] || [ -n "$missing" ]; then
    echo "GPUd failed to report on the GPUs: ${missing:-its reply is empty}"
    exit 75
fi
