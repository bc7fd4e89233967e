# shellcheck shell=bash disable=SC1090,SC2329
# Activates the task's environment. Every shell of a run reads this after its profiles, so it must suit sh too.
causeway_options=$-
{ set +eux; } 2>/dev/null
# shellcheck disable=SC2034
causeway_is_active=1

case $causeway_options in
  *i*) ;;
  *) if [ -n "${BASH_VERSION-}" ] && [ -r "${CAUSEWAY_BASH_ENV-}" ]; then . "$CAUSEWAY_BASH_ENV"; fi ;;
esac

# A profile may replace PATH, or put the site's Python first. What a script or the user has activated stays first.
# shellcheck disable=SC3044
if [ -z "${BASH_VERSION-}" ] || shopt -q login_shell; then
  causeway_first=$CAUSEWAY_ENVIRONMENT
  for causeway_other in "${CONDA_PREFIX-}" "${VIRTUAL_ENV-}"; do
    # An image's profile activates conda's base, which has the folder condabin.
    case $causeway_other in '' | "$CAUSEWAY_ENVIRONMENT") continue ;; esac
    if [ -x "$causeway_other/bin/python3" ] && [ ! -d "$causeway_other/condabin" ]; then causeway_first=$causeway_other; fi
  done

  case :$PATH: in
    *":$CAUSEWAY_ENVIRONMENT/bin:"*) ;;
    *) PATH=${CAUSEWAY_PATH:-$CAUSEWAY_ENVIRONMENT/bin}:$PATH ;;
  esac
  [ "$(command -v python3)" = "$causeway_first/bin/python3" ] || PATH=$causeway_first/bin:$PATH
  unset causeway_first causeway_other
fi

# Activates an environment of conda if it exists. The task's environment stands in for any other.
causeway_conda() {
  local tool=$1 commands
  shift
  case ${1-} in
    activate | deactivate)
      [ "$1" = activate ] || [ "${CONDA_SHLVL:-0}" -gt 0 ] || return 0
      if [ "$tool" = conda ]; then
        commands=$(command "${CONDA_EXE:-conda}" shell.posix "$@" 2>/dev/null) || commands=
      else
        commands=$(command "$tool" shell "$1" -s bash "${@:2}" 2>/dev/null) || commands=
      fi
      if [ -z "$commands" ] && [ "$1" = activate ]; then causeway_stand_in "$tool $*"; fi
      eval "$commands"
      ;;
    init | shell.*) ;;
    *)
      [ "$1 ${2-}" != "shell hook" ] || return 0
      [ "$tool" != conda ] || tool=${CONDA_EXE:-conda}
      command "$tool" "$@"
      ;;
  esac
}

causeway_stand_in() {
  echo "causeway: the task's environment is active, and stands in for \`$1\`" >&2
}

causeway_wrap_conda() {
  conda() { causeway_conda conda "$@"; }
  mamba() { causeway_conda mamba "$@"; }
  micromamba() { causeway_conda micromamba "$@"; }
}

# Replaces one call of `source`. As a function it would change what other files declare and shift.
causeway_source() {
  unset -f source .
  case $1 in
    *conda.sh | *mamba.sh)
      if [ -r "$1" ]; then . "$@"; fi
      causeway_wrap_conda
      ;;
    activate) causeway_conda conda "$@" ;;
    */bin/activate)
      if [ $# -gt 1 ]; then
        [ ! -x "${1%activate}conda" ] || export CONDA_EXE=${1%activate}conda
        causeway_conda conda activate "${@:2}"
      elif [ -r "$1" ] && [ -x "${1%activate}python3" ]; then
        . "$1"
      else
        causeway_stand_in "source $1"
      fi
      ;;
    *) . "$@" ;;
  esac
}

# The last argument keeps `$_`.
causeway_before_command() {
  case $BASH_COMMAND in
    source\ * | .\ *)
      case ${BASH_COMMAND//[\"\']/} in
        */bin/activate | */bin/activate\ * | *\ activate\ * | *conda.sh | *mamba.sh)
          eval 'source() { causeway_source "$@"; }; .() { causeway_source "$@"; }'
          ;;
      esac
      ;;
  esac
}

# Only a script that activates something is changed at all.
if [ -n "${BASH_VERSION-}" ]; then
  case $causeway_options${BASH_EXECUTION_STRING-} in
    *activate*) causeway_wanted=1 ;;
    *) causeway_wanted=$([ -f "$0" ] && grep -Iqs activate -- "$0" && echo 1) ;;
  esac
  if [ -n "$causeway_wanted" ]; then
    causeway_wrap_conda
    trap '{ causeway_before_command "$_"; } 2>/dev/null' DEBUG
  fi
  unset causeway_wanted
fi

case $causeway_options in *e*) set -e ;; esac
case $causeway_options in *u*) set -u ;; esac
case $causeway_options in *x*) set -x ;; esac
