# shellcheck shell=sh
case "$1 $2" in
  "show hostname" | "show hostnames") echo "${3:-$SLURM_JOB_NODELIST}" | tr , '\n' ;;
  *) echo "scontrol $*: not available in an imported job" >&2; exit 1 ;;
esac
