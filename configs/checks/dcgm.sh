#!/bin/sh
# A `check_command` that runs NVIDIA's DCGM diagnostics. See docs/operate/maintenance.md.
# Usage: dcgm.sh [LEVEL]. Level 1 takes seconds, 2 (the default) a few minutes; 3 needs a higher `check_timeout_ms`.

dcgmi diag --run "${1:-2}"

# dcgmi exits with its negative status code, modulo 256.
case $? in
    0) exit 0 ;;
    205 | 226) exit 1 ;; # DCGM_ST_NVVS_ISOLATE_ERROR, DCGM_ST_NVVS_ERROR: a test has failed
    *) exit 75 ;;        # no result, as when nv-hostengine is down or another diagnostic is running
esac
