# shellcheck shell=sh disable=SC2154
# The steps that prepare a run for a job of SkyPilot or dstack. An import includes the functions that it calls.
# $_job is the folder of the stand-ins, and $_run is the run's folder.

fail() {
  echo "causeway: $*" >&2
  exit 1
}

has() {
  command -v "$1" >/dev/null
}

# Shows $1, in the run's folder, at the path $2. What the image has there is hidden, as by a mount.
attach() {
  [ -e "$1" ] || mkdir -p "$1"
  [ ! -e "$2" ] || rmdir "$2" 2>/dev/null || mv "$2" "$2.hidden" || fail "cannot replace $2"
  { mkdir -p "$(dirname "$2")" && ln -sfn "$_run/$1" "$2"; } || fail "cannot create $2: this pool's images are read-only"
}

# Like attach, but adds to a folder of the image, as a copy does.
place() {
  # shellcheck disable=SC3013
  if [ "$1" -ef "$2" ]; then
    return
  elif [ -d "$1" ] && [ -d "$2" ] && [ -n "$(ls -A "$2")" ]; then
    cp -Rp "$1/." "$2" || fail "cannot copy to $2"
  else
    attach "$1" "$2"
  fi
}

# Chooses the working directory. Unless the image has files in it, it becomes another name of the run's folder.
work_in() {
  [ "$1" != / ] || return 0
  if [ ! -e "$1" ] || rmdir "$1" 2>/dev/null; then attach . "$1"; fi
  _folder=$1
}

# The image's home folder is /root, but the run's is $HOME.
link_home() {
  for _entry in /root/*; do
    [ ! -e "$_entry" ] || [ -e "$HOME/${_entry##*/}" ] || ln -s "$_entry" "$HOME/"
  done
}

# Checks out the reference $2 of the repository $1 in the folder $3, which may have files.
clone() {
  git init -q "$3"
  git -C "$3" remote add origin "$1"
  git -C "$3" fetch -q origin
  git -C "$3" checkout -q "$2" 2>/dev/null && [ "$2" != HEAD ] && return
  git -C "$3" fetch -q origin "$2"
  git -C "$3" checkout -q FETCH_HEAD
}

# Both tools read apt's lists, and install some programs, before a job starts. Each argument is PROGRAM:PACKAGE.
prepare_apt() {
  has apt-get || return 0
  apt-get update -qq || echo 'causeway: apt-get update failed' >&2
  for _pair; do
    has "${_pair%:*}" || apt-get install -qq -y "${_pair#*:}" >/dev/null
  done
}

# Creates the Python environment that the job installs into. $1 is its version, if any; the rest are options.
make_venv() {
  _version=$1
  shift
  case $(python3 -V 2>&1) in
    "Python $_version"*) python3 -m venv "$@" "$_job/venv" >/dev/null 2>&1 || rm -rf "$_job/venv" ;;
  esac
  if [ ! -d "$_job/venv" ]; then
    has uv || fail "the job needs Python ${_version:-3} with venv, or uv: name an image that has it"
    uv venv -q --seed ${_version:+--python "$_version"} "$@" "$_job/venv"
  fi
  # The task's `environment` is read-only, so its packages are added to this one.
  [ -z "$CAUSEWAY_ENVIRONMENT" ] || python3 -c 'import site; print(*site.getsitepackages(), sep="\n")' \
    >"$(echo "$_job"/venv/lib/python*/site-packages)/environment.pth"
}

install_uv() {
  has uv && return
  python3 -m pip install -q --target "$_job/uv" uv || fail 'the job needs uv: name an image that has it'
  ln -s "$_job/uv/bin/uv" "$_job/bin/uv"
}

# Writes the address of the rank $1 into the scripts.
fill_address() {
  sed -i "s/@ADDRESS_OF_RANK_$1@/$(echo "${CAUSEWAY_RANK_ADDRESSES:-127.0.0.1}" | cut -d, -f$(($1 + 1)))/g" "$_job"/run*
}

# Waits for the other ranks.
meet() {
  if has causeway-barrier; then
    causeway-barrier
  else
    echo 'causeway: this pool has no causeway-barrier: servers do not wait for each other, and daemons end early' >&2
  fi
}

# Runs a command until it fails or rank 0 has finished.
until_first_ends() {
  trap 'exit "$(cat "$_job/failure")"' USR1
  { "$@" || { echo $? >"$_job/failure"; kill -s USR1 $$; }; } &
  causeway-barrier &
  wait $!
}

stay() {
  trap 'exit 0' TERM
  while :; do
    sleep 86400 &
    wait $!
  done
}
