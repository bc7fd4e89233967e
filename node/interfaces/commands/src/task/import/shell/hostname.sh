# shellcheck shell=sh
# Slurm runs everything outside srun on the first server.
if [ -z "$SLURM_STEPID" ] || [ "${CAUSEWAY_RANK:-0}" = 0 ]; then echo "${SLURM_JOB_NODELIST%%,*}"; exit; fi
PATH=${PATH#*"${0%/*}":} exec hostname "$@"
