# shellcheck shell=bash disable=SC2154
# The job's default environment stands in for the system's Python, which a run may not be able to change.
uv() {
  local word
  if [ "${VIRTUAL_ENV:-}" = "$_job/venv" ]; then
    for word; do
      shift
      [ "$word" = --system ] || set -- "$@" "$word"
    done
  fi
  command uv "$@"
}
